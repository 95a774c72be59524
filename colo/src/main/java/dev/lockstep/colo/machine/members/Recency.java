package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.core.Stamps;
import java.util.Optional;

/// Compares how recent the disks of two members are.
///
/// The membership record names the members that have every write, unless a host or etcd was restored from a snapshot.
/// [Stamps] reveal that.
final class Recency {

    /// Modification times that are closer than this count as equal.
    private static final long TOLERANCE_MILLIS = 100;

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
