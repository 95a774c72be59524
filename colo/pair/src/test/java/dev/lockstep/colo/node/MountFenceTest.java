package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.volume.MountName;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// One mount at a time uses a pair. `a` is the primary.
@Slow
class MountFenceTest extends LocalNodes {
    @Override
    Disks disks(String host) {
        return Disks.lone(directory.resolve(host + ".raw"), "raw");
    }

    @BeforeEach
    void startPair() throws Exception {
        Files.write(directory.resolve("a.raw"), new byte[1 << 20]);
        Files.write(directory.resolve("b.raw"), new byte[1 << 20]);
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
    }

    private RemoteDevice mount(String host, String id, boolean force) throws BlockException {
        NbdUri uri = NbdUri.parse(node(host).status().disks().getFirst().export());
        String name = new MountName(uri.export(), id, force).format();
        RemoteDevice mount = RemoteDevice.open(
                RemoteOptions.of(new NbdUri(uri.address(), name)).withOpenTimeout(TIMEOUT));
        try {
            mount.flush();
            return mount;
        } catch (BlockException e) {
            mount.abort(e);
            throw e;
        }
    }

    private static void assertFenced(Executable request) {
        assertEquals(
                BlockException.Kind.READ_ONLY,
                assertThrows(BlockException.class, request).kind());
    }

    @ParameterizedTest
    @CsvSource({"a,b", "b,a"})
    void a_mount_is_rejected_until_the_writer_has_left(String first, String second) throws Exception {
        try (RemoteDevice guest = open(first)) {
            guest.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            assertFenced(() -> mount(second, "other", false));
            assertFenced(() -> mount(first, "beside", true));
            guest.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        }
        try (RemoteDevice _ =
                await().atMost(TIMEOUT).ignoreExceptions().until(() -> mount(second, "other", false), _ -> true)) {
            assertFenced(() -> mount(first, "third", false));
        }
    }

    @ParameterizedTest
    @CsvSource({"a,b", "b,a"})
    void a_deposed_mount_stays_fenced_after_a_restart_of_its_node(String first, String second) throws Exception {
        try (RemoteDevice old = mount(first, "old", false)) {
            mount(second, "new", true).close();
            assertFenced(old::flush);
            stop(first);
        }
        start(first);
        awaitRunning();
        assertFenced(() -> mount(first, "old", false));
        mount(first, "again", false).close();
    }
}
