package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// A mirror with default options returns the right data if either copy rots, repairs the copy, and counts that.
@NeedsRoot
class MirrorIT extends QuorumServers {
    @Test
    void repairs_two_files() throws IOException {
        checkNewMirror(file("a"), "@b", file("b"));
    }

    @Test
    void repairs_two_devices() throws IOException {
        Path second = loopDevice("b");
        checkNewMirror(loopDevice("a"), second.toString(), second);
    }

    @Test
    void repairs_an_export_of_nbdkit() throws IOException {
        Path exported = file("b");
        export("b", "nbdkit -f -U @b.sock file @b");
        checkNewMirror(file("a"), uri("b"), exported);
    }

    @Test
    void a_second_server_does_not_start_without_the_device_that_the_first_holds() throws IOException {
        Path _ = file("b");
        export("b", "nbdkit -f -U @b.sock file @b");
        String mirror = "quorum:1/2:%s:%s".formatted(loopDevice("a"), uri("b"));
        Lockstep _ = serve("mirror", mirror);
        awaitProtected("mirror");

        Peer.Result second = Lockstep.run(
                Map.of("LOCKSTEP_STATE_DIR", directory.resolve("mirror.state").toString()),
                words("nbd -f raw --run true " + mirror));

        assertEquals(1, second.exit(), second::toString);
        assertTrue(second.errors().contains("another program has this image open"), second::toString);
    }

    @Test
    void repairs_below_qcow2() throws IOException {
        Tool.succeed(words("img create -f qcow2 quorum:1/2:@a:@b " + SIZE));
        Lockstep _ = serve(Releases.TESTED, "mirror", "-f qcow2 quorum:1/2:@a:@b");
        write("mirror", 0);
        assertRepairsRot("mirror", directory.resolve("a"), directory.resolve("b"));
    }

    @Test
    void repairs_after_a_takeover() throws IOException {
        Path first = file("a");
        Path second = file("b");
        Lockstep _ = serve("b", "@b");
        Lockstep lost = serve("lost", "quorum:1/2:@a:" + uri("b"));
        write("lost", 0);
        lost.kill9();
        rot(first, 0);

        Lockstep _ = serve("successor", "quorum:1/2:%s:%s".formatted(uri("a"), uri("b")));
        assertServes("successor");
        write("successor", WRITE_BYTES);
        Lockstep _ = serve("a", "@a");
        awaitProtected("successor");
        assertIntact(first, 0);
        assertIntact(first, WRITE_BYTES);
        assertRepairsRot("successor", first, second);
    }

    @Test
    @SoakOnly
    void keeps_the_checksums_of_two_other_servers() throws IOException {
        Path first = file("a");
        Path second = file("b");
        export("a", "qemu-nbd -t -f raw -k @a.sock @a");
        export("b", "nbdkit -f -U @b.sock file @b");
        checkRestart("KILL", "quorum:1/2:%s:%s".formatted(uri("a"), uri("b")), first, second);
    }

    @ParameterizedTest
    @ValueSource(strings = {"TERM", "KILL"})
    @SoakOnly
    void keeps_the_checksums_of_two_devices(String signal) throws IOException {
        Path first = loopDevice("a");
        Path second = loopDevice("b");
        checkRestart(signal, "quorum:1/2:%s:%s".formatted(first, second), first, second);
    }

    @ParameterizedTest
    @ValueSource(strings = {"TERM", "KILL"})
    @SoakOnly
    void keeps_the_checksums_of_a_file_and_an_export(String signal) throws IOException {
        Path exported = file("b");
        Lockstep _ = serve("b", "@b");
        checkRestart(signal, "quorum:1/2:@a:" + uri("b"), file("a"), exported);
    }

    @Test
    @SoakOnly
    void computes_the_checksums_of_an_existing_disk() throws IOException {
        Path first = file("a");
        Path second = file("b");
        Lockstep plain = serve("plain", "@a");
        write("plain", 0);
        assertEquals(0, plain.terminate());
        Lockstep _ = serve("mirror", "quorum:1/2:@a:@b");
        assertRepairsRot("mirror", first, second);
    }

    @Test
    @SoakOnly
    void an_event_has_the_sectors_of_the_request_as_in_qemu() throws IOException {
        Path second = file("b");
        Lockstep _ = serve("mirror", "quorum:1/2,read-pattern=quorum:%s:@b".formatted(file("a")));
        write("mirror", 0);
        Rot.flip(second, 10 * 512);
        try (Monitor monitor = new Monitor("unix:" + directory.resolve("mirror.qmp"));
                RemoteDevice disk = connect("mirror")) {
            disk.read(10 * 512, ByteBuffer.allocate(512));
            await().atMost(Lockstep.RUN_LIMIT).until(() -> {
                monitor.execute("query-quorum", "{}");
                return monitor.sawEvent("QUORUM_REPORT_BAD");
            });
            JsonNode event = monitor.events().stream()
                    .filter(it -> it.path("event").asString().equals("QUORUM_REPORT_BAD"))
                    .findFirst()
                    .orElseThrow();
            assertEquals(10, event.at("/data/sector-num").asLong(), event::toString);
            assertEquals(1, event.at("/data/sectors-count").asLong(), event::toString);
        }
    }

    private void export(String server, String command) {
        opened.add(PeerServer.start(directory.resolve(server + ".sock"), words(command)));
    }

    private void checkNewMirror(Path first, String secondName, Path second) throws IOException {
        Lockstep _ = serve("mirror", "quorum:1/2:%s:%s".formatted(first, secondName));
        write("mirror", 0);
        assertRepairsRot("mirror", first, second);
    }

    /// Each copy rots in another block just before the server ends.
    private void checkRestart(String signal, String mirror, Path first, Path second) throws IOException {
        Lockstep server = serve("mirror", mirror);
        awaitProtected("mirror");
        write("mirror", 0);
        rot(first, 0);
        rot(second, BLOCK);
        server.signal(signal);
        int _ = server.await();

        Lockstep _ = serve("mirror", mirror);
        assertServes("mirror");
        assertRepairsRot("mirror", first, second);
    }
}
