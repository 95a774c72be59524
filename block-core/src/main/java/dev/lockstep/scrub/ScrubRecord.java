package dev.lockstep.scrub;

import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/// The last complete comparison of a disk's copies, and the scrub that is under way.
///
/// @param completedMs when the last comparison ended, since the epoch; 0 if there has been none
public record ScrubRecord(long completedMs, Pass last, Pass current) {
    public static final ScrubRecord NONE = new ScrubRecord(0, Pass.NEW, Pass.NEW);

    /// A comparison from the start of the volume up to an offset.
    ///
    /// @param differingBytes the size of the ranges that were left different
    /// @param repairedHosts the hosts whose replicas were rewritten
    public record Pass(long endBytes, long repairedBytes, long differingBytes, List<String> repairedHosts) {
        public static final Pass NEW = new Pass(0, 0, 0, List.of());

        public Pass {
            if (endBytes < 0) {
                throw new IllegalArgumentException("the offset is negative");
            }
            repairedHosts = List.copyOf(repairedHosts);
        }

        /// Returns the pass after one more step.
        public Pass plus(long end, long repaired, long differing, Collection<String> hosts) {
            return new Pass(
                    end,
                    repairedBytes + repaired,
                    differingBytes + differing,
                    Stream.concat(repairedHosts.stream(), hosts.stream())
                            .distinct()
                            .sorted()
                            .toList());
        }
    }

    public ScrubRecord {
        Objects.requireNonNull(last);
        Objects.requireNonNull(current);
    }

    /// Returns how many bytes are known to differ, from the last comparison or from the present one.
    public long differingBytes() {
        return Math.max(last.differingBytes, current.differingBytes);
    }

    /// Returns the text that [#parse] reads: seven numbers. It omits the hosts, which only a cluster records.
    public String format() {
        return Stream.of(last, current)
                .map(it -> " " + it.endBytes + " " + it.repairedBytes + " " + it.differingBytes)
                .reduce(Long.toString(completedMs), String::concat);
    }

    /// Returns the record in a text, or [#NONE] if that is invalid, so that the disk is scrubbed soon.
    public static ScrubRecord parse(String text) {
        if (!text.strip().matches("[0-9]{1,18}( [0-9]{1,18}){6}")) {
            return NONE;
        }
        long[] numbers =
                Stream.of(text.strip().split(" ")).mapToLong(Long::parseLong).toArray();
        return new ScrubRecord(
                numbers[0],
                new Pass(numbers[1], numbers[2], numbers[3], List.of()),
                new Pass(numbers[4], numbers[5], numbers[6], List.of()));
    }
}
