package dev.lockstep.colo.machine;

import java.util.List;
import java.util.stream.Stream;

/// How a disk got its data. The number of each generation holds the stamp at which it began, so a member that returns
/// after several failovers can be compared with the history that the others have continued.
///
/// @param generations the disk's generation and its ancestors, newest first
/// @param stamp the disk's last [Message.Stamp]; 0 if it has none
public record Lineage(List<Nonce> generations, long stamp) {
    /// The upper 24 bits of the low half of a generation whose high half ends in a stamp. They are part of the state
    /// file and of the link protocol.
    private static final long STAMPED = 0x73746dL;

    private static final int RANDOM_BITS = 40;
    private static final long STAMP_MASK = 0xffffffffL;

    public Lineage {
        generations = List.copyOf(generations);
    }

    /// Returns the lineage of a disk with a record and a stamp.
    public static Lineage of(DurableRecord record, long stamp) {
        Identity identity = record.identity();
        return new Lineage(
                Stream.concat(Stream.of(identity.generation()), identity.ancestors().stream())
                        .toList(),
                stamp);
    }

    /// Whether a disk has missed writes that another has. A stamp of 0 proves nothing.
    public static boolean isBehind(long stamp, long other) {
        return stamp != 0 && other > stamp + 1;
    }

    /// Returns a generation that records the stamp at which it begins, if the node has one.
    public static Nonce withStamp(Nonce drawn, long stamp) {
        return stamp == 0
                ? drawn
                : new Nonce(
                        (drawn.high() & ~STAMP_MASK) | (stamp & STAMP_MASK),
                        STAMPED << RANDOM_BITS | (drawn.low() & ((1L << RANDOM_BITS) - 1)));
    }

    /// Returns the stamp at which a generation began; 0 if an operator has forced it, or an earlier release has begun
    /// it.
    private static long stampOf(Nonce generation) {
        return generation.low() >>> RANDOM_BITS == STAMPED ? generation.high() & STAMP_MASK : 0;
    }

    /// Whether another disk has taken part in writes that this one lacks, and that no operator has given up.
    public boolean lacksWritesOf(Lineage other) {
        int fork = (int) generations.stream()
                .takeWhile(it -> !other.generations.contains(it))
                .count();
        if (fork == generations.size() || generations.stream().limit(fork).anyMatch(it -> stampOf(it) == 0)) {
            return false;
        }
        int theirFork = other.generations.indexOf(generations.get(fork));
        long weLeft = fork == 0 ? stamp : stampOf(generations.get(fork - 1));
        long theyLeft = theirFork == 0 ? 0 : stampOf(other.generations.get(theirFork - 1));
        return isBehind(weLeft, other.stamp) || isBehind(theyLeft, other.stamp);
    }
}
