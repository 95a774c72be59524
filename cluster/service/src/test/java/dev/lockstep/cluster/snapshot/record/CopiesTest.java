package dev.lockstep.cluster.snapshot.record;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.HostReport.Holdings;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// The volume is moving from `c` to `b`.
class CopiesTest {
    private static final VolumeRecord VOLUME =
            new VolumeRecord("vm1", "01", 512, 2, List.of("a", "b"), Set.of("c"), null, "m");
    private static final Snapshot SNAPSHOT =
            new Snapshot("0".repeat(32), "one", "vm1", "01", 512, 0, 1, Snapshot.Owner.USER, false, null);
    private static final Holdings HAS =
            new Holdings(Map.of(SNAPSHOT.id(), 0L), Set.of(), Set.of(), Set.of(), false, null, Map.of(), Set.of());
    private static final Holdings LACKS =
            new Holdings(Map.of(), Set.of(), Set.of(), Set.of(), false, null, Map.of(), Set.of());

    private static Copies copies(Map<String, Holdings> byHost) {
        CatalogEdit edit = new CatalogEdit().put(VOLUME).put(SnapshotIndex.COMPLETE + SNAPSHOT.key(), SNAPSHOT);
        List.of("a", "b", "c")
                .forEach(it -> edit.put(new HostRecord(it, "", it + ":1", it + ":2", 0, HostRecord.Mode.ACTIVE)));
        Map<String, HostReport> reports = new HashMap<>();
        byHost.forEach((host, holdings) -> reports.put(
                host, new HostReport(0, 0, null, Map.of(), List.of()).withSnapshots(Map.of(VOLUME.id(), holdings))));
        return new Copies(new ClusterView(Catalog.EMPTY.with(edit), Map.of(), Map.of(), Map.of(), null), reports);
    }

    @Test
    void a_surplus_copy_does_not_count_as_rebuilt() {
        Copies moving = copies(Map.of("a", HAS, "b", LACKS, "c", HAS));
        assertEquals(
                Optional.of(Advice.WAIT.note("snapshots with fewer than 2 copies: vm1@one")),
                moving.noteOnMissingCopies(VOLUME));
        assertFalse(moving.isSettled(VOLUME));
        assertEquals(List.of(), copies(Map.of("a", HAS, "b", HAS)).lacking(VOLUME));
    }

    @Test
    void a_deletion_lasts_until_no_host_has_the_snapshot_or_merges_it() {
        Holdings merging =
                new Holdings(Map.of(), Set.of(), Set.of(), Set.of(SNAPSHOT.id()), true, null, Map.of(), Set.of());
        assertEquals(
                List.of("a", "c"),
                copies(Map.of("a", HAS, "b", LACKS, "c", merging)).reclaimers(SNAPSHOT));
    }

    @Test
    void a_host_that_may_have_the_only_copy_cannot_be_spared() {
        Copies silent = copies(Map.of("a", LACKS, "b", LACKS));
        assertTrue(silent.soleCopyOn("c").orElseThrow().contains("the only copy of vm1@one"));
        assertTrue(silent.notes(VOLUME, () -> false).getFirst().text().startsWith("no running replica has vm1@one"));
        assertEquals(
                Action.START_HOST,
                silent.notes(VOLUME, () -> false).getFirst().advice().getFirst().action());
        assertEquals(Optional.empty(), copies(Map.of("a", HAS)).soleCopyOn("c"));
    }

    @Test
    void a_snapshot_is_lost_only_if_every_replica_lacks_it_and_none_has_a_tombstone() {
        Copies lost = copies(Map.of("a", LACKS, "b", LACKS, "c", LACKS));
        assertTrue(lost.notes(VOLUME, () -> false).getFirst().text().startsWith("every copy of vm1@one is lost"));
        assertEquals(
                List.of(Advice.to(Action.DELETE_SNAPSHOT)
                        .onVolume("vm1")
                        .onItem("one")
                        .withLoss(true)),
                lost.notes(VOLUME, () -> false).getFirst().advice());
        Holdings deleted =
                new Holdings(Map.of(), Set.of(), Set.of(), Set.of(SNAPSHOT.id()), false, null, Map.of(), Set.of());
        assertEquals(
                List.of(), copies(Map.of("a", deleted, "b", LACKS, "c", LACKS)).notes(VOLUME, () -> false));
    }
}
