package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Stamps;
import java.util.List;
import java.util.Optional;
import java.util.function.LongPredicate;
import java.util.function.LongUnaryOperator;
import java.util.stream.Stream;

/// Compares how recent the disks of two members are.
///
/// The membership record names the members that have every write, unless a host or etcd was restored from a snapshot.
/// [Stamps] reveal that.
final class Recency {

    /// Modification times that are closer than this count as equal.
    private static final long TOLERANCE_MILLIS = 100;

    /// Replaces the modification time of an image that another program may have changed. It is earlier than any other.
    static final long SUSPECT = 1;

    private Recency() {}

    /// Whether a member has taken part in writes that this node's history lacks, and that no operator has given up.
    static boolean hasOtherWrites(MemberState node, Message.Known other) {
        return node.record.isPresent()
                && other.record()
                        .filter(it -> Lineage.of(node.record.get(), node.stamp)
                                .lacksWritesOf(Lineage.of(it, Stamps.of(other))))
                        .isPresent();
    }

    /// Whether a member has later writes than this node. No two members are newer than each other.
    static boolean isNewer(MemberState node, Message.Known other) {
        if (node.stamp != 0 && Stamps.of(other) != 0) {
            return Lineage.isBehind(node.stamp, Stamps.of(other)) && hasOtherWrites(node, other);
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
            return Lineage.isBehind(Stamps.of(other), node.stamp);
        }
        return other.view()
                .filter(it -> hasMissedSweeps(it.sweep(), Sweep.last(node), node.record))
                .isPresent();
    }

    /// Whether a sweep is too far behind that of a member with this record. It is the only sign of age of a disk
    /// that has no stamp yet.
    private static boolean hasMissedSweeps(long sweep, long otherSweep, Optional<DurableRecord> other) {
        return sweep != Sweep.NONE
                && otherSweep > sweep + 1
                && other.filter(DurableRecord::isShared).isPresent();
    }

    /// Whether a history may lack writes that another one has, because it records a loss after they have separated.
    static boolean hasOwnLoss(Identity history, Identity other) {
        return Stream.concat(Stream.of(history.generation()), history.ancestors().stream())
                .takeWhile(it ->
                        !it.equals(other.generation()) && !other.ancestors().contains(it))
                .anyMatch(it -> WriteLoss.of(it) != WriteLoss.NONE);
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

    /// Whether one of the members that are neither newer nor older is the better primary. All have every flushed write,
    /// unless one was changed by another program, or restored to a time after the last round of stamps.
    ///
    /// @param votes whether a time that differs from those of two agreeing members counts as [#SUSPECT]
    static boolean isAnyPreferred(MemberState node, List<Message.Known> others, boolean votes) {
        List<Long> times = Stream.concat(
                        Stream.of(modifiedMillis(node)),
                        others.stream().map(it -> it.view().orElseThrow().modifiedMillis()))
                .toList();
        LongPredicate isConfirmed = time -> time > SUSPECT
                && time != Message.View.RUNNING
                && times.stream().filter(it -> isClose(it, time)).count() > 1;
        boolean hasMajority = votes && times.stream().anyMatch(isConfirmed::test);
        LongUnaryOperator trusted = time ->
                hasMajority && time != 0 && time != Message.View.RUNNING && !isConfirmed.test(time) ? SUSPECT : time;
        long ours = trusted.applyAsLong(times.getFirst());
        return others.stream().anyMatch(other -> {
            long theirs = trusted.applyAsLong(other.view().orElseThrow().modifiedMillis());
            return (ours != 0 && theirs != 0 && !isClose(ours, theirs))
                    ? theirs > ours
                    : !Election.hasAllWrites(node) && other.details().upToDate();
        });
    }

    private static boolean isClose(long millis, long otherMillis) {
        return Math.abs(millis - otherMillis) <= TOLERANCE_MILLIS;
    }
}
