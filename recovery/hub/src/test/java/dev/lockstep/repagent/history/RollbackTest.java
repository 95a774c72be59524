package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.repagent.agent.AgentStatus.State;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// A host that is rolled back to a snapshot which has the current token, but lacks the last writes and their marks.
@Slow
class RollbackTest {
    private static final int BYTES = 2 * WriteIntentFile.REGION_BYTES;
    private static final int LOST_AT = BYTES - 8192;

    enum Event {
        NONE,
        HUB_POWER_CUT,
        CRASH_AFTER_HANDSHAKE,
        JOURNAL_TOO_SHORT
    }

    private final HubSite site;

    RollbackTest(@TempDir(factory = MemoryTempDir.class) Path directory) {
        site = new HubSite(directory);
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private static byte[] filled(int value) {
        byte[] data = new byte[4096];
        Arrays.fill(data, (byte) value);
        return data;
    }

    @ParameterizedTest
    @EnumSource
    void the_replica_loses_the_writes_that_the_host_has_lost(Event event) throws IOException {
        site.startHub();
        SourceHost host = site.addSource("vm1", BYTES, "V1", "V2");
        // Holes need no comparison, so they would hide one of the whole disk.
        byte[] data = new byte[BYTES];
        Arrays.fill(data, (byte) 1);
        host.disks.get("V2").open().write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        host.start();
        site.mark("vm1", "before");
        host.stop();
        DirectoryCopy snapshot = loseWrite(host);
        snapshot.restoreTo(host.stateDirectory());
        host.disks.get("V2").open().write(LOST_AT, ByteBuffer.wrap(filled(1)), WriteFlag.DURABLE);

        if (event == Event.HUB_POWER_CUT) {
            site.killHub(true);
            site.startHub();
        } else if (event == Event.JOURNAL_TOO_SHORT) {
            deleteNamedPoints();
        }
        host.link.setRate(event == Event.CRASH_AFTER_HANDSHAKE ? 256 : 1 << 20);
        host.start();
        site.await(() -> host.status().state() != State.AWAY);
        if (event == Event.CRASH_AFTER_HANDSHAKE) {
            assertTrue(host.status().staleBytes() < WriteIntentFile.REGION_BYTES, "the resync is partial");
            host.kill();
            host.link.heal();
            host.start();
        }
        site.await(() -> host.status().state() == State.PROTECTED);
        site.mark("vm1", "after");
        assertArrayEquals(host.contents("V2"), site.read("vm1/V2@after"));
        assertEquals(0, site.status("vm1").path("agentsAwaitingConsent").asInt());
    }

    @Test
    void a_first_sync_continues_after_a_reconnection() throws IOException {
        site.startHub();
        // The hub requests 32 MiB at once.
        int bytes = 64 << 20;
        SourceHost host = site.addSource("vm1", bytes, "V1");
        byte[] data = new byte[bytes];
        Arrays.fill(data, (byte) 1);
        host.disks.get("V1").open().write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        host.link.setRate(2 << 20);
        host.start();
        site.await(() -> host.status().state() != State.AWAY);
        site.await(() -> host.status().staleBytes() < 8 << 20);
        host.link.cut();
        site.await(() -> host.status().state() == State.AWAY);
        host.link.heal();
        host.link.setRate(256);
        site.await(() -> host.status().state() != State.AWAY);
        assertTrue(host.status().staleBytes() < bytes, host.status().toString());
    }

    @Test
    void a_crashed_agent_resumes_although_a_journal_file_cannot_be_opened() throws IOException {
        site.startHub();
        SourceHost host = site.addSource("vm1", BYTES, "V1");
        host.start();
        site.mark("vm1", "before");
        site.setSpeed(3);
        int points = site.execute("hub-points", "vm1").size();
        host.write("V1", LOST_AT, filled(1));
        site.await(() -> site.execute("hub-points", "vm1").size() > points);
        host.kill();
        site.setSpeed(50);
        deleteSealedJournalFiles();
        host.start();
        assertTrue(
                site.within(Duration.ofMinutes(2), () -> host.status().state() == State.PROTECTED),
                host.status().toString());
        site.mark("vm1", "after");
        assertArrayEquals(host.contents("V1"), site.read("vm1/V1@after"));
    }

    private void deleteSealedJournalFiles() throws IOException {
        List<Path> files = DirectoryCopy.files(site.directory()).stream()
                .filter(file -> file.getFileName().toString().startsWith("undo-"))
                .sorted()
                .toList();
        for (Path file : files.subList(0, files.size() - 1)) {
            Files.delete(file);
        }
    }

    /// Replicates a write, and kills the agent before it stores its position. Returns its files from before the write.
    private DirectoryCopy loseWrite(SourceHost host) throws IOException {
        site.setSpeed(3);
        host.start();
        site.await(() -> host.status().state() == State.PROTECTED);
        DirectoryCopy snapshot = DirectoryCopy.of(host.stateDirectory());
        host.write("V2", LOST_AT, filled(2));
        site.await(() -> site.read("vm1/V2")[LOST_AT] == 2);
        host.kill();
        site.setSpeed(20);
        return snapshot;
    }

    /// Lowers the limit in steps, because an idle machine loses points only to a limit that the hub can meet.
    private void deleteNamedPoints() throws IOException {
        while (!site.names("vm1").isEmpty()) {
            site.spaceBytes = journalBytes() - 1;
            site.stopHub();
            site.startHub();
            site.await(() -> journalBytes() <= site.spaceBytes);
        }
    }

    private long journalBytes() throws IOException {
        return site.status("vm1").path("journalBytes").asLong();
    }
}
