package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// The places where a machine wrote last, a cluster in each region. Whatever runs without its agent
/// writes there too: logs, journals and superblocks. So if they are equal after a break, the disks
/// were left alone.
final class LastPlaces {
    private static final int PLACES_MAX = 256;
    private static final int SEGMENTS_MAX = 1000;

    /// 4 MiB in clusters of a segment, as a power of two.
    private static final int REGION_SHIFT = 10;

    private LastPlaces() {}

    /// @param volumes those that the machine ever had, by their numbers
    /// @param present the numbers of those that its agent has, which can answer for no others
    static List<Range> of(Journal journal, List<Volume> volumes, Set<Integer> present) throws IOException {
        List<Segment> all = journal.segments();
        List<Segment> newest = all.subList(Math.max(0, all.size() - SEGMENTS_MAX), all.size());
        if (newest.isEmpty()) {
            return List.of();
        }
        List<Range> places = new ArrayList<>();
        Set<Long> regions = new HashSet<>();
        long first = newest.getFirst().span().first();
        journal.pin(first, false);
        try {
            for (Segment segment : newest.reversed()) {
                add(places, regions, segment, volumes, present);
            }
        } finally {
            journal.unpin(first, false);
        }
        return places;
    }

    private static void add(
            List<Range> places, Set<Long> regions, Segment segment, List<Volume> volumes, Set<Integer> present) {
        try {
            long at = 0;
            for (SavedRun run = segment.next(at); run != null && places.size() < PLACES_MAX; run = segment.next(at)) {
                long key = Math.max(at, run.key());
                long region = key >>> REGION_SHIFT;
                if (regions.add(region) && present.contains(SavedRun.volume(key))) {
                    places.add(cluster(SavedRun.volume(key), SavedRun.offset(key), volumes));
                }
                at = (region + 1) << REGION_SHIFT;
            }
        } catch (IOException | IllegalStateException | InternalError _) {
            // It was merged with others a moment ago, or cannot be read, for which the JVM has an
            // InternalError. There are enough.
        }
    }

    private static Range cluster(int volume, long at, List<Volume> volumes) {
        long offset = at / Protocol.CLUSTER_BYTES * Protocol.CLUSTER_BYTES;
        long length = Math.min(Protocol.CLUSTER_BYTES, volumes.get(volume).bytes() - offset);
        return new Range(volume, offset / Protocol.SECTOR_BYTES, length / Protocol.SECTOR_BYTES, false);
    }
}
