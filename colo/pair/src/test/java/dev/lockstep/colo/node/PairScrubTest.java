package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.scrub.ScrubSettings;
import dev.lockstep.scrub.ScrubStatus;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Objects;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// The scheduled scrubs of a pair.
@Slow
class PairScrubTest extends LocalNodes {
    private static final int SIZE = 4 << 20;

    /// The settings of the nodes that are started next.
    private ScrubSettings settings = ScrubSettings.MONTHLY;

    @Override
    Disks disks(String host) {
        return Disks.lone(disk(host), "raw");
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    @BeforeEach
    void createPair() throws Exception {
        layout = layout.andThen((_, it) -> it.scrub(settings));
        Files.write(disk("a"), new byte[SIZE]);
        Files.write(disk("b"), new byte[SIZE]);
        start("a", "b");
        var _ = node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        byte[] ones = new byte[SIZE];
        Arrays.fill(ones, (byte) 1);
        try (RemoteDevice client = open("a")) {
            client.write(0, ByteBuffer.wrap(ones), WriteFlag.DURABLE);
        }
        for (ReplicaNode node : nodes.values()) {
            eventually(() -> assertEquals(0, node.integrity().orElseThrow().uncheckedBytes()));
        }
    }

    private void restart(ScrubSettings next) throws Exception {
        stop("a");
        stop("b");
        settings = next;
        start("a", "b");
        awaitRunning();
    }

    private void rot(String host, long offset, int value) throws IOException {
        var modified = Files.getLastModifiedTime(disk(host));
        try (var file = new RandomAccessFile(disk(host).toFile(), "rw")) {
            file.seek(offset);
            file.write(value);
        }
        Files.setLastModifiedTime(disk(host), modified);
    }

    private ScrubStatus scrub(String host) {
        return Objects.requireNonNull(node(host).status().health().scrub());
    }

    private static void eventually(ThrowingRunnable assertion) {
        await().atMost(TIMEOUT).untilAsserted(assertion);
    }

    @Test
    void a_scrub_resumes_after_a_restart_and_a_switchover_and_repairs_both_copies() throws Exception {
        rot("b", 5, 7);
        rot("a", SIZE - 5, 7);
        restart(new ScrubSettings(1, 1 << 20));
        eventually(() -> assertTrue(scrub("a").progressBytes() > 0));
        restart(new ScrubSettings(0, 1 << 20));
        long progress = scrub("a").progressBytes();
        assertTrue(progress > 0);
        eventually(() -> assertEquals(progress, scrub("b").progressBytes()));
        node("a").switchover();
        awaitRunning();
        assertNull(scrub("b").ageSeconds());

        stop("b");
        stop("a");
        settings = ScrubSettings.MONTHLY;
        start("b", "a");
        eventually(() -> assertNotNull(scrub("a").ageSeconds()));
        assertEquals(2 * 4096, scrub("a").repairedBytes());
        assertEquals(0, scrub("b").differingBytes());
        assertEquals(-1, Files.mismatch(disk("a"), disk("b")));
        assertEquals(1, Files.readAllBytes(disk("a"))[SIZE - 5]);
    }

    @Test
    void damage_that_is_left_stays_in_the_status_until_a_verification_finds_it_repaired() throws Exception {
        rot("a", 5, 7);
        rot("b", 5, 8);
        restart(new ScrubSettings(1, 1 << 30));
        eventually(() -> assertNotNull(scrub("b").ageSeconds()));
        restart(ScrubSettings.MONTHLY);
        node("a").switchover();
        awaitRunning();
        assertEquals(4096, scrub("b").differingBytes());
        assertEquals(
                4096,
                node("b").status().toJson().at("/verification/differingBytes").asLong());

        try (RemoteDevice client = open("b")) {
            client.write(0, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
        }
        for (long at = 0; at < SIZE; ) {
            at = node("b").verify(at, true).endBytes();
        }
        eventually(() -> assertEquals(0, scrub("a").differingBytes()));
    }
}
