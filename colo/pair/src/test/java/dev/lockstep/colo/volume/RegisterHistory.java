package dev.lockstep.colo.volume;

import java.util.Collection;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;

/// Checks that the blocks of a disk behave as linearizable registers. Each begins with the value 0, and no two
/// writes have the same value.
public final class RegisterHistory {
    /// The end of a request that has no response. Such a write may take effect at any later time.
    public static final long NEVER = Long.MAX_VALUE;

    /// A read or a write, from its invocation to its response, in logical time.
    public record Access(int block, boolean write, int value, long begin, long end) {}

    /// The interval in which one value must be the register's: from the earliest response to the latest
    /// invocation of its write and its reads. It is forward if that response comes first.
    private record Zone(long writeBegin, long earliestEnd, long latestBegin) {
        boolean isForward() {
            return earliestEnd < latestBegin;
        }

        boolean conflictsWith(Zone other) {
            return earliestEnd < other.latestBegin && other.earliestEnd < latestBegin;
        }
    }

    private RegisterHistory() {}

    /// Returns a violation, if there is one. With distinct values, a history is linearizable if no read ends before
    /// its write begins and no two zones conflict (Gibbons and Korach, "Testing Shared Memories").
    public static Optional<String> violation(Collection<Access> history) {
        Map<Integer, Map<Integer, Zone>> blocks = new HashMap<>();
        for (Access access : history) {
            Map<Integer, Zone> zones =
                    blocks.computeIfAbsent(access.block(), _ -> new HashMap<>(Map.of(0, new Zone(-1, -1, -1))));
            if (access.write()) {
                zones.put(access.value(), new Zone(access.begin(), access.end(), access.begin()));
            }
        }
        for (Access read : history) {
            if (read.write() || read.end() == NEVER) {
                continue;
            }
            Map<Integer, Zone> zones = blocks.getOrDefault(read.block(), Map.of());
            Zone zone = zones.get(read.value());
            if (zone == null || read.end() < zone.writeBegin()) {
                return Optional.of("a read returned a value that had not been written: " + read);
            }
            zones.put(
                    read.value(),
                    new Zone(
                            zone.writeBegin(),
                            Math.min(zone.earliestEnd(), read.end()),
                            Math.max(zone.latestBegin(), read.begin())));
        }
        return blocks.entrySet().stream()
                .flatMap(block -> conflict(block.getKey(), block.getValue()).stream())
                .findFirst();
    }

    private static Optional<String> conflict(int block, Map<Integer, Zone> zones) {
        for (Map.Entry<Integer, Zone> one : zones.entrySet()) {
            for (Map.Entry<Integer, Zone> other : zones.entrySet()) {
                if (!one.getKey().equals(other.getKey())
                        && one.getValue().isForward()
                        && one.getValue().conflictsWith(other.getValue())) {
                    return Optional.of(
                            "block %d is not linearizable: %s conflicts with %s".formatted(block, one, other));
                }
            }
        }
        return Optional.empty();
    }
}
