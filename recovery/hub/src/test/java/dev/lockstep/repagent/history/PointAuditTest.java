package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Scripted histories for the order in which [PointAudit] expects recovery points to be deleted.
@Slow
class PointAuditTest {
    private final HubSite site;
    private final HubHistory history;

    PointAuditTest(@TempDir(factory = MemoryTempDir.class) Path directory) {
        site = new HubSite(directory);
        history = new HubHistory(1, site);
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private void run(Moves.Action script) throws IOException {
        history.run(new Moves.Move("scripted", true, Moves.Consent.FORBIDDEN, script));
    }

    /// Creates a named point that the audit has read, and returns its name.
    private String addPoint(Machine machine) throws IOException {
        history.operator.protect(machine);
        return site.names(machine.name).getLast();
    }

    @Test
    void a_point_before_a_removal_and_a_damaged_one_after_it_outlast_later_points() throws IOException {
        run(machine -> {
            String beforeRemoval = addPoint(machine);
            machine.source.stop();
            machine.detached.put("V2", machine.source.disks.get("V2"));
            machine.source.remove("V2");
            machine.source.start();
            addPoint(machine);
            machine.write("V1", 0, machine.bytes(Contents.BLOCK_BYTES));
            String intact = addPoint(machine);
            // The status names a damaged point by its second.
            site.pass(Duration.ofSeconds(2));
            String damaged = addPoint(machine);
            site.await(() -> site.status(machine.name).path("uncheckedBytes").asLong() == 0);
            machine.points.damagedBlocks.add("V1:0");
            site.drive.spoil(machine.name + "/V1.raw", 0);
            machine.write("V1", 0, machine.bytes(Contents.BLOCK_BYTES));
            addPoint(machine);
            String later = addPoint(machine);

            history.failovers.exceedSpace(machine);
            site.await(() -> !site.names(machine.name).contains(later));

            List<String> listed = machine.points.list();
            assertEquals(beforeRemoval, listed.getFirst());
            assertTrue(listed.contains(damaged), listed.toString());
            assertFalse(listed.contains(intact), listed.toString());
        });
    }

    @Test
    void the_order_of_reading_does_not_change_the_age_of_points() throws IOException {
        run(machine -> {
            site.mark(machine.name, "older");
            site.mark(machine.name, "newer");
            machine.points.read("newer");
            machine.points.read("older");
            assertEquals(
                    List.of("older", "newer"),
                    machine.points.seen.keySet().stream()
                            .filter(List.of("older", "newer")::contains)
                            .toList());
        });
    }

    @Test
    void a_loss_after_an_ordinary_point_breaks_its_invariant() {
        Moves.Action script = machine -> {
            machine.points.isShortOfSpace = true;
            machine.points.seen.put("lost", machine.points.seen.get(addPoint(machine)));
        };
        String failure = assertThrows(AssertionError.class, () -> run(script)).getMessage();
        assertTrue(failure.contains("KEPT: vm1 has lost the points [lost], but has older ones"), failure);
    }
}
