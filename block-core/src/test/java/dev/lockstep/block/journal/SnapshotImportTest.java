package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SnapshotHistory.CLUSTER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Copies and scrubs the snapshots of two replicas.
class SnapshotImportTest {
    private static final int SIZE = 24 * CLUSTER + 512;
    private static final String ANCHOR = "anchor";

    private final Random random = new Random(Seeds.next("SnapshotImportTest"));
    private RecordedDirectory holderFiles;
    private RecordedDirectory memberFiles;
    private SnapshotHistory holder;
    private SnapshotHistory member;

    @BeforeEach
    void create() throws IOException {
        holderFiles = new RecordedDirectory(List.of(new byte[SIZE]), UnaryOperator.identity());
        memberFiles = new RecordedDirectory(List.of(new byte[SIZE]), UnaryOperator.identity());
        holder = new SnapshotHistory(holderFiles, holderFiles.open("image-0"), SpaceGuard.NONE, random);
        member = new SnapshotHistory(memberFiles, memberFiles.open("image-0"), SpaceGuard.NONE, random);
        holder.write(0, SIZE);
    }

    /// Copies the clusters that differ, as a resync does.
    private void resync() throws BlockException {
        ByteBuffer wanted = ByteBuffer.wrap(SnapshotHistory.read(holder.image));
        ByteBuffer found = ByteBuffer.wrap(SnapshotHistory.read(member.image));
        for (int at = 0; at < SIZE; at += CLUSTER) {
            ByteBuffer cluster = wanted.slice(at, Math.min(CLUSTER, SIZE - at));
            if (!cluster.equals(found.slice(at, cluster.limit()))) {
                member.device.write(at, cluster, WriteFlag.NONE);
            }
        }
    }

    private void takeOnBoth(String id) throws BlockException {
        resync();
        holder.take(id);
        member.take(id);
    }

    private void cutAnchor() throws BlockException {
        resync();
        for (SnapshotHistory each : List.of(holder, member)) {
            each.device.prepare(ANCHOR);
            assertTrue(each.device.cut(ANCHOR));
        }
    }

    private void fetch(SegmentSource source) throws Exception {
        cutAnchor();
        SnapshotImport.run(member.device, source, ANCHOR, _ -> true);
        holder.delete(ANCHOR);
        member.delete(ANCHOR);
        member.expected.putAll(holder.expected);
        member.check();
        assertEquals(
                member.device.journal.chain().files().size() + 3,
                memberFiles.names().size());
    }

    /// Takes snapshots on either replica or on both, and sometimes undoes changes that the member has missed.
    private void diverge(String prefix, int snapshots) throws BlockException {
        for (int count = 0; count < snapshots; count++) {
            holder.change(3);
            switch (random.nextInt(3)) {
                case 0 -> takeOnBoth(prefix + count);
                case 1 -> {
                    resync();
                    member.take(prefix + count);
                }
                default -> {
                    byte[] before = SnapshotHistory.read(holder.image);
                    holder.change(3);
                    holder.take(prefix + count);
                    holder.device.write(0, ByteBuffer.wrap(before, 0, SIZE / 2), WriteFlag.NONE);
                }
            }
        }
    }

    @Test
    void a_member_gains_every_snapshot_and_loses_none() throws Exception {
        for (int round = 0; round < Rounds.of(6); round++) {
            diverge("r" + round + "-", 5);
            fetch(new SnapshotExport(holder.device));
            while (member.expected.size() > 4) {
                String id = member.any();
                member.delete(id);
                holder.delete(id);
            }
            member.restart();
            member.check();
        }
    }

    @Test
    @Slow
    void a_crash_leaves_each_snapshot_whole_or_absent() throws Exception {
        takeOnBoth("first");
        diverge("s", 5);
        List<String> own = List.copyOf(member.expected.keySet());
        long began = memberFiles.tick();
        fetch(new SnapshotExport(holder.device));
        long _ = memberFiles.crashes().verifyEach(random, 3, crash -> {
            if (crash.instant() > began) {
                RecordedDirectory after = RecordedDirectory.after(memberFiles, crash, random);
                try (SnapshotDevice device = SnapshotHistory.open(after, after.open("image-0"), SpaceGuard.NONE)) {
                    assertTrue(device.list().stream().map(Snapshot::id).toList().containsAll(own));
                    for (Snapshot snapshot : device.list()) {
                        SnapshotHistory.check(
                                device, snapshot.id(), Objects.requireNonNull(member.expected.get(snapshot.id())));
                    }
                }
            }
        });
    }

    private interface Disturbance {
        ByteBuffer apply(int reads, ByteBuffer data) throws IOException;
    }

    private SegmentSource disturbed(Disturbance disturbance) {
        SnapshotExport export = new SnapshotExport(holder.device);
        return new SegmentSource() {
            private int reads;

            @Override
            public List<Part> parts() throws IOException {
                return export.parts();
            }

            @Override
            public ByteBuffer read(long number, long offset) throws IOException {
                return disturbance.apply(++reads, export.read(number, offset));
            }

            @Override
            public void verify(long number) throws IOException {
                export.verify(number);
            }
        };
    }

    @Test
    void a_copy_survives_deletions_merges_and_a_garbled_reply() throws Exception {
        takeOnBoth("a");
        for (String id : List.of("b", "c", "d")) {
            holder.write(0, SIZE);
            holder.take(id);
        }
        holder.write(0, SIZE);
        fetch(disturbed((reads, data) -> {
            if (reads == 1) {
                holder.delete("c");
            } else if (reads == 2) {
                member.delete("a");
                holder.delete("a");
            } else if (reads == 3 && data.hasRemaining()) {
                data.put(100, (byte) ~data.get(100));
            }
            return data;
        }));
        assertEquals(List.of("b", "d"), List.copyOf(member.expected.keySet()));
    }

    @Test
    void a_source_that_only_sends_garbage_changes_nothing() throws Exception {
        takeOnBoth("a");
        holder.write(0, SIZE);
        holder.take("b");
        cutAnchor();
        List<String> files = memberFiles.names();
        SegmentSource garbage = disturbed((_, data) -> ByteBuffer.allocate(data.remaining()));
        assertThrows(BlockException.class, () -> SnapshotImport.run(member.device, garbage, ANCHOR, _ -> true));
        assertEquals(files, memberFiles.names());
    }

    private static List<String> scrub(SnapshotDevice device) throws BlockException {
        SnapshotScrub scrub = new SnapshotScrub(device);
        return scrub.check(0, device.size(), scrub.survey(0).pieces()).damaged();
    }

    private static void flip(RecordedDirectory files, SnapshotDevice device, String id) throws IOException {
        Chain chain = device.journal.chain();
        BlockDevice file =
                files.open(chain.links().get(chain.indexOf(id)).segment().span().fileName());
        file.write(200, ByteBuffer.allocate(64), WriteFlag.NONE);
    }

    @Test
    void damage_is_found_remembered_and_replaced() throws Exception {
        for (String id : List.of("a", "b", "c")) {
            takeOnBoth(id);
            holder.write(0, SIZE);
        }
        resync();
        flip(memberFiles, member.device, "b");
        assertEquals(List.of("a", "b"), scrub(member.device));
        member.restart();
        assertFalse(member.device.list().getFirst().isIntact());
        fetch(new SnapshotExport(holder.device));

        member.restart();
        // The last epoch needs the anchor.
        memberFiles.delete(
                member.device.journal.chain().links().getLast().segment().span().fileName());
        assertEquals(List.of("a", "b", "c"), scrub(member.device));
        fetch(new SnapshotExport(holder.device));
        assertEquals(List.of(), scrub(member.device));
    }

    @Test
    void a_holder_learns_of_its_damage_and_supplies_the_newer_snapshots() throws Exception {
        for (String id : List.of("a", "b")) {
            holder.take(id);
            holder.write(0, SIZE);
        }
        flip(holderFiles, holder.device, "a");
        holder.expected.remove("a");
        fetch(new SnapshotExport(holder.device));
        assertTrue(holder.device.list().getFirst().damaged());
    }

    @Test
    void a_damaged_only_copy_does_not_keep_older_snapshots_damaged() throws Exception {
        takeOnBoth("a");
        holder.change(3);
        takeOnBoth("b");
        holder.change(3);
        resync();
        member.take("own");
        holder.write(0, SIZE);
        takeOnBoth("c");
        flip(memberFiles, member.device, "own");
        assertEquals(List.of("a", "b", "own"), scrub(member.device));
        member.expected.remove("own");
        fetch(new SnapshotExport(holder.device));
        member.restart();
        member.check();
        assertEquals(List.of("own"), scrub(member.device));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void deleting_a_damaged_snapshot_frees_the_older_ones_that_do_not_need_its_data(boolean needed) throws Exception {
        holder.take("a");
        holder.write(needed ? SIZE / 2 : 0, SIZE / 2);
        holder.take("b");
        // An entry has one checksum, so the damaged one must hold nothing else.
        holder.write(0, CLUSTER);
        holder.write(0, SIZE);
        holder.take("c");
        flip(holderFiles, holder.device, "b");
        assertEquals(List.of("a", "b"), scrub(holder.device));
        holder.delete("b");
        assertEquals(needed ? List.of("a") : List.of(), scrub(holder.device));
        if (needed) {
            holder.expected.remove("a");
        }
        fetch(new SnapshotExport(holder.device));
    }

    @Test
    void a_repair_bypasses_the_journal_and_saved_rot_is_patched() throws Exception {
        takeOnBoth("a");
        byte[] right = SnapshotHistory.read(holder.image);
        member.image.write(0, ByteBuffer.allocate(2 * CLUSTER), WriteFlag.NONE);
        member.device.bypassing(member.device).write(0, ByteBuffer.wrap(right, 0, CLUSTER), WriteFlag.NONE);
        holder.write(0, SIZE);
        resync();
        SnapshotScrub ours = new SnapshotScrub(member.device);
        SnapshotScrub theirs = new SnapshotScrub(holder.device);
        List<SnapshotScrub.Piece> pieces = ours.survey(0).pieces();
        List<SnapshotScrub.Piece> differing = new ArrayList<>(pieces);
        List<Long> one = ours.check(0, 0, pieces).checksums();
        List<Long> other = theirs.check(0, 0, pieces).checksums();
        differing.removeIf(piece -> one.get(pieces.indexOf(piece)).equals(other.get(pieces.indexOf(piece))));
        assertEquals(List.of(new SnapshotScrub.Piece("a", CLUSTER, CLUSTER)), differing);

        ours.patch("a", CLUSTER, theirs.read(differing.getFirst()));
        member.check();
        member.restart();
        member.check();
    }

    @Test
    void an_interrupted_copy_continues_after_a_restart() throws Exception {
        for (String id : List.of("a", "b")) {
            holder.take(id);
            holder.write(0, SIZE);
        }
        cutAnchor();
        // Each snapshot has one segment, which takes two such reads.
        SegmentSource failing = disturbed((reads, data) -> {
            if (reads == 4) {
                throw new IOException("disconnected");
            }
            return data.limit(Math.min(data.limit(), 17 * CLUSTER));
        });
        assertThrows(IOException.class, () -> SnapshotImport.run(member.device, failing, ANCHOR, _ -> true));
        holder.delete(ANCHOR);
        member.restart();
        assertEquals(
                List.of("b"), member.device.list().stream().map(Snapshot::id).toList());
        AtomicLong bytes = new AtomicLong();
        fetch(disturbed((_, data) -> {
            bytes.addAndGet(data.remaining());
            return data;
        }));
        assertTrue(bytes.get() < 10 * CLUSTER, bytes::toString);
    }

    @Test
    void the_snapshots_of_a_distrusted_image_are_replaced() throws Exception {
        for (String id : List.of("a", "b")) {
            takeOnBoth(id);
            holder.change(3);
        }
        member.image.zero(0, SIZE, WriteFlag.NONE);
        member.device.distrustImage();
        fetch(new SnapshotExport(holder.device));
        assertEquals(List.of(), member.device.doubted());
    }

    @Test
    void a_lost_cluster_is_copied_as_lost_until_it_is_patched() throws Exception {
        holder.take("a");
        SnapshotJournal journal = holder.device.journal;
        journal.exclusively(() -> journal.append(List.of(new JournalEntry(JournalEntry.Kind.SAVED, 1, 1, 1))));
        holder.write(0, SIZE);
        cutAnchor();
        SnapshotImport.run(member.device, new SnapshotExport(holder.device), ANCHOR, _ -> true);
        assertEquals(List.of(), scrub(member.device));
        assertEquals(
                Map.of("a", List.of(Extent.of(CLUSTER, CLUSTER, Extent.Kind.DATA))), LostClusters.find(member.device));
        byte[] right = Objects.requireNonNull(holder.expected.get("a"));
        new SnapshotScrub(member.device).patch("a", CLUSTER, ByteBuffer.wrap(right, CLUSTER, CLUSTER));
        assertEquals(Map.of(), LostClusters.find(member.device));
        SnapshotHistory.check(member.device, "a", right);
    }
}
