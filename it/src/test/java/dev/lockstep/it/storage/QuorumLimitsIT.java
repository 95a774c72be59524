package dev.lockstep.it.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum has one server at a time, and that server's memory is bounded.
@NeedsRoot
@SoakOnly
class QuorumLimitsIT extends QuorumServers {
    /// The requests may take 256 MiB, and as much again for each child. Without a bound, the reads take several GiB.
    private static final long MEMORY_KIB_MAX = 2 << 20;

    /// Four clients read 4 GiB in all, in bursts of sixteen requests of 4 MiB each.
    private static final String READERS = """
            import nbd, sys
            M = 1 << 20
            clients, buffer = [nbd.NBD() for _ in range(4)], nbd.Buffer(4 * M)
            for h in clients:
                h.connect_uri(sys.argv[1])
            for burst in range(16):
                for h, cookie in [(h, h.aio_pread(buffer, k * 4 * M)) for h in clients for k in range(16)]:
                    while not h.aio_command_completed(cookie):
                        h.poll(-1)
            """;

    @ParameterizedTest
    @ValueSource(strings = {"", ",state=@%s.quorum"})
    void two_exports_of_devices_fence_a_second_server(String option) throws IOException {
        for (String name : List.of("b", "c")) {
            Lockstep _ = serve(name, loopDevice(name).toString());
        }
        String exports = ":%s:%s".formatted(uri("b"), uri("c"));
        Lockstep first = serve("first", "quorum:2/3%s:%s%s".formatted(option.formatted("first"), file("a"), exports));
        write("first", 0);

        String quorum = "quorum:2/3%s:%s%s".formatted(option.formatted("second"), uri("a"), exports);
        Peer.Result refusal = Lockstep.run(
                Map.of("LOCKSTEP_STATE_DIR", directory.resolve("second.state").toString()),
                words("nbd -f raw --run true " + quorum));
        assertEquals(1, refusal.exit(), refusal::toString);
        assertTrue(refusal.errors().contains("another server of the quorum"), refusal::toString);
        write("first", WRITE_BYTES);

        first.kill9();
        Lockstep _ = serve("second", quorum);
        assertServes("second");
        write("second", 0);
    }

    @ParameterizedTest
    @ValueSource(strings = {"checked", "quorum"})
    void bursts_of_large_reads_take_bounded_memory(String pattern) throws IOException {
        byte[] data = BlockDeviceContract.randomBytes(new Random(Seeds.get()), 64 << 20);
        for (String name : List.of("a", "b", "c")) {
            Files.write(directory.resolve(name), data);
        }
        Lockstep server = serve(
                Releases.TESTED, "disk", "-f raw --cache none quorum:2/3,read-pattern=%s:@a:@b:@c".formatted(pattern));
        awaitProtected("disk");

        Peer.run(
                        new ProcessBuilder("/usr/bin/python3", "-c", READERS, server.uri()),
                        Lockstep.RUN_LIMIT.multipliedBy(4))
                .expectSuccess();

        String status = Files.readString(Path.of("/proc/%d/status".formatted(server.pid())));
        long peakKib = Long.parseLong(status.replaceAll("(?s).*VmHWM:\\s*(\\d+).*", "$1"));
        assertTrue(peakKib < MEMORY_KIB_MAX, peakKib + " KiB");
    }
}
