package dev.lockstep.cluster.simulation.history;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.SoakOnly;
import dev.lockstep.cluster.simulation.history.HistoryProcess.Outcome;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Shows that the histories find faults. Each is planted in a copy of the product's source.
class PlantedFaultsTest {
    private static final int HISTORIES = 200;

    /// @param file a class below `dev.lockstep.cluster`
    private record Edit(String file, String right, String wrong) {
        String apply() throws IOException {
            String source = Files.readString(Path.of("src/main/java/dev/lockstep/cluster", file + ".java"));
            assertEquals(2, source.split(Pattern.quote(right), -1).length, "Adapt this edit to the source: " + this);
            return source.replace(right, wrong);
        }
    }

    enum Fault {
        BACKUP_ROUNDS_DOWN,
        CONFLICT_SUCCEEDS,
        DELETION_RULE_IGNORED,
        FENCE_DOES_NOTHING,
        OLD_COPY_AWAITS_ALL_HOSTS,
        OLD_REPLICA_AWAITS_ALL_HOSTS,
        REVERT_DROPPED,
        SIZE_MUST_FIT;

        private List<Edit> edits() {
            return switch (this) {
                case BACKUP_ROUNDS_DOWN ->
                    List.of(new Edit(
                            "backup/BackupJob", "Math.ceilDiv(offset + length,", "Math.floorDiv(offset + length,"));
                case CONFLICT_SUCCEEDS ->
                    List.of(new Edit(
                            "catalog/CatalogStore",
                            "base.catalog().version() + 1))",
                            "base.catalog().version() + 1) || true)"));
                case DELETION_RULE_IGNORED ->
                    List.of(
                            new Edit(
                                    "volume/replica/MemberChanges",
                                    "Disposal.DISMISS, finding(), snapshots)",
                                    "Disposal.DISMISS, finding(), snapshots).filter(_ -> false)"),
                            new Edit(
                                    "volume/replica/ReplicaDeletion",
                                    "disposal, finding, snapshots)",
                                    "disposal, finding, snapshots).filter(_ -> false)"));
                case FENCE_DOES_NOTHING ->
                    List.of(new Edit(
                            "guest/agent/GuestAgent",
                            "host.volumes().setWriters(volume, read.get().guest().writers());",
                            ""));
                case OLD_COPY_AWAITS_ALL_HOSTS ->
                    List.of(new Edit(
                            "volume/DeletionRule",
                            "-> inSync().contains(host);",
                            "-> inSync().contains(host) && inSync().size() >= volume.replicas();"));
                case OLD_REPLICA_AWAITS_ALL_HOSTS ->
                    List.of(new Edit("plan/ReplicaRules", "volume.replicas() - (int) away", "volume.replicas()"));
                case SIZE_MUST_FIT ->
                    List.of(new Edit("plan/HostRoom", "isNew || host.capacityBytes() > 0 ? bytes : 0", "bytes"));
                case REVERT_DROPPED ->
                    List.of(new Edit(
                            "guest/snapshot/GuestReverts", "execute(guest, own, group);", "volumes.end(guest, own);"));
            };
        }
    }

    @Test
    void each_fault_fits_the_source() throws IOException {
        for (Fault fault : Fault.values()) {
            for (Edit edit : fault.edits()) {
                String _ = edit.apply();
            }
        }
    }

    @SoakOnly
    @ParameterizedTest
    @EnumSource
    @Timeout(value = 1, unit = TimeUnit.HOURS)
    void the_histories_find(Fault fault, @TempDir Path directory) throws Exception {
        List<String> arguments = new ArrayList<>(
                List.of("-proc:none", "-d", directory.toString(), "-cp", System.getProperty("java.class.path")));
        for (Edit edit : fault.edits()) {
            Path copy = directory.resolve(Path.of(edit.file() + ".java").getFileName());
            arguments.add(Files.writeString(copy, edit.apply()).toString());
        }
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments.toArray(String[]::new)));

        List<Outcome> outcomes = HistoryProcess.run(ClusterSimulationTest.FIRST, HISTORIES, directory);
        Outcome last = outcomes.getLast();
        assertNotEquals("", last.failure(), "No history finds the fault");
        assertTrue(Stream.of(Invariant.values()).anyMatch(it -> last.failure().contains(it + ": ")), last.failure());
        assertEquals("", HistoryProcess.run(last.seed(), 1).getFirst().failure(), "It fails without the fault too");
        System.out.printf("%s is found by history %d: %s%n", fault, outcomes.size(), last.failure());
    }
}
