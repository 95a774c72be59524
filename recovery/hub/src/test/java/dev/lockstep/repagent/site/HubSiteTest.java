package dev.lockstep.repagent.site;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class HubSiteTest {
    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    void a_paused_hub_reports_a_lost_agent_and_keeps_its_last_writes() throws IOException {
        try (HubSite site = new HubSite(directory)) {
            site.startHub();
            SourceHost source = site.addSource("vm1", 256 << 10, "V1");
            source.start();
            site.awaitState("vm1", "protected");
            site.drive.set(Fault.FULL);
            source.write("V1", 0, new byte[] {1});
            site.awaitState("vm1", "paused");

            source.kill();

            site.await(() -> site.status("vm1").path("error").asString().contains("the agent has disconnected"));
            assertFalse(site.status("vm1").path("connected").asBoolean());
            site.drive.set(Fault.NONE);
            site.awaitState("vm1", "behind");
            assertArrayEquals(
                    source.contents("V1"), Files.readAllBytes(site.directory().resolve("vm1/V1.raw")));
        }
    }

    @Test
    void replication_resumes_after_a_full_drive_and_the_loss_of_both_processes() throws IOException {
        try (HubSite site = new HubSite(directory)) {
            site.startHub();
            SourceHost source = site.addSource("vm1", 256 << 10, "V1");
            source.start();
            site.awaitState("vm1", "protected");

            site.drive.set(Fault.FULL);
            source.write("V1", 0, new byte[] {1});
            site.awaitState("vm1", "paused");
            site.drive.set(Fault.NONE);
            site.mark("vm1", "before");
            byte[] before = source.contents("V1");

            source.link.setRate(16 << 10);
            source.write("V1", 0, new byte[] {2});
            site.killHub(true);
            source.kill();
            site.startHub();
            source.start();
            site.mark("vm1", "after");

            assertArrayEquals(before, site.read("vm1/V1@before"));
            assertArrayEquals(source.contents("V1"), site.read("vm1/V1@after"));
        }
    }
}
