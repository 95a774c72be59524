package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.core.Stamps;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Compares how recent the disks of two members are.
///
/// The membership record names the members that have every write, unless a host or etcd was restored from a snapshot.
/// [Stamps] reveal that. The number of each generation holds the stamp at which it began, so a member that returns
/// after any number of failovers can be compared with the history that the others have continued.
final class Recency {
    /// The upper 24 bits of the low half of a generation whose high half ends in a stamp. They are part of the state
    /// file and of the link protocol.
    private static final long STAMPED = 0x73746dL;

    private static final int RANDOM_BITS = 40;
    private static final long STAMP_MASK = 0xffffffffL;

    /// Modification times that are closer than this count as equal.
    private static final long TOLERANCE_MILLIS = 100;

    private Recency() {}

    /// Returns a generation that records the stamp at which it begins, if the node has one.
    static Nonce withStamp(Nonce drawn, long stamp) {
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

    /// Whether a member has taken part in writes that this node's history lacks, and that no operator has given up.
    static boolean hasOtherWrites(MemberState node, Message.Known other) {
        if (node.record.isEmpty() || other.record().isEmpty()) {
            return false;
        }
        List<Nonce> ours = line(node.record.get());
        List<Nonce> theirs = line(other.record().get());
        int fork = (int) ours.stream().takeWhile(it -> !theirs.contains(it)).count();
        if (fork == ours.size() || ours.stream().limit(fork).anyMatch(it -> stampOf(it) == 0)) {
            return false;
        }
        int theirFork = theirs.indexOf(ours.get(fork));
        long weLeft = fork == 0 ? node.stamp : stampOf(ours.get(fork - 1));
        long theyLeft = theirFork == 0 ? 0 : stampOf(theirs.get(theirFork - 1));
        return Stamps.isBehind(weLeft, Stamps.of(other)) || Stamps.isBehind(theyLeft, Stamps.of(other));
    }

    /// Returns a record's generation and its ancestors, newest first.
    private static List<Nonce> line(DurableRecord record) {
        return Stream.concat(Stream.of(record.identity().generation()), record.identity().ancestors().stream())
                .toList();
    }

    /// Whether a member has later writes than this node. No two members are newer than each other.
    static boolean isNewer(MemberState node, Message.Known other) {
        if (node.stamp != 0 && Stamps.of(other) != 0) {
            return Stamps.isBehind(node.stamp, Stamps.of(other)) && hasOtherWrites(node, other);
        }
        return other.view()
                .filter(it -> node.membership
                        .orElseThrow()
                        .inSync()
                        .contains(it.enrolment().name()))
                .filter(it -> hasMissedSweeps(Sweep.last(node), it.sweep(), other.record()))
                .isPresent();
    }

    /// Whether a member of the in-sync set has missed writes that this node has.
    static boolean isOlder(MemberState node, Message.Known other) {
        if (node.stamp != 0 && Stamps.of(other) != 0) {
            return Stamps.isBehind(Stamps.of(other), node.stamp);
        }
        return other.view()
                .filter(it -> hasMissedSweeps(it.sweep(), Sweep.last(node), node.record))
                .isPresent();
    }

    /// Whether a sweep is too far behind that of a member with this record. It is the only sign of age in release
    /// ab7866c3.
    private static boolean hasMissedSweeps(long sweep, long otherSweep, Optional<DurableRecord> other) {
        return sweep != Sweep.NONE
                && otherSweep > sweep + 1
                && other.filter(DurableRecord::isShared).isPresent();
    }

    /// Whether a member's answer shows a complete copy of the volume, as of some time.
    static boolean hasCopy(Message.Known known) {
        return known.sameDisk()
                && known.record().filter(DurableRecord::isShared).isPresent();
    }

    /// Returns the value for [Message.View#modifiedMillis].
    static long modifiedMillis(MemberState node) {
        return node.hasServed && Election.hasAllWrites(node) ? Message.View.RUNNING : node.modifiedMillis;
    }

    /// Whether a member that is neither newer nor older is the better primary. Both have every flushed write, unless
    /// one was restored to a time after the last round of stamps. A wrong clock matters only in that case.
    static boolean isPreferred(MemberState node, Message.Known other) {
        long ours = modifiedMillis(node);
        long theirs = other.view().orElseThrow().modifiedMillis();
        if (ours != 0 && theirs != 0 && Math.abs(theirs - ours) > TOLERANCE_MILLIS) {
            return theirs > ours;
        }
        return !Election.hasAllWrites(node)
                && other.details().filter(Message.Details::upToDate).isPresent();
    }
}
