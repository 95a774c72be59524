package dev.lockstep.repagent.hub;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// Selects clusters that the machine wrote recently, one for each region. A system that runs without its agent
/// writes to the same places: logs, journals and superblocks. If these clusters still match after a reconnection,
/// the disks were probably not modified.
final class RecentWriteSamples {
    private static final int SAMPLES_MAX = 256;
    private static final int SEGMENTS_MAX = 1000;

    /// The size of a region, 4 MiB, as a power of two in journal clusters.
    private static final int REGION_SHIFT = 10;

    private RecentWriteSamples() {}

    /// Returns the ranges to compare.
    ///
    /// @param volumes all volumes that the machine has ever had, by number
    /// @param present the numbers of the volumes that the agent has now
    static List<Range> of(Journal journal, List<Volume> volumes, Set<Integer> present) throws IOException {
        List<Segment> all = journal.segments();
        List<Segment> newest = all.subList(Math.max(0, all.size() - SEGMENTS_MAX), all.size());
        if (newest.isEmpty()) {
            return List.of();
        }
        List<Range> samples = new ArrayList<>();
        Set<Long> regions = new HashSet<>();
        long first = newest.getFirst().span().first();
        journal.pin(first);
        try {
            for (Segment segment : newest.reversed()) {
                add(samples, regions, segment, volumes, present);
            }
        } finally {
            journal.unpin(first);
        }
        return samples;
    }

    private static void add(
            List<Range> samples, Set<Long> regions, Segment segment, List<Volume> volumes, Set<Integer> present) {
        try {
            long at = 0;
            for (SavedRun run = segment.next(at); run != null && samples.size() < SAMPLES_MAX; run = segment.next(at)) {
                long key = Math.max(at, run.key());
                long region = key >>> REGION_SHIFT;
                if (regions.add(region) && present.contains(SavedRun.volume(key))) {
                    samples.add(cluster(SavedRun.volume(key), SavedRun.offset(key), volumes));
                }
                at = (region + 1) << REGION_SHIFT;
            }
        } catch (IOException | UncheckedIOException _) {
            // The segment was just merged, or is unreadable. The other segments provide enough samples.
        }
    }

    private static Range cluster(int volume, long at, List<Volume> volumes) {
        long offset = at / Protocol.CLUSTER_BYTES * Protocol.CLUSTER_BYTES;
        long length = Math.min(Protocol.CLUSTER_BYTES, volumes.get(volume).bytes() - offset);
        return new Range(volume, offset / SECTOR_BYTES, length / SECTOR_BYTES, false);
    }
}
