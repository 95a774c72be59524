package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.OnPeerLoss;
import java.util.Optional;

/// Keeps a pair without an arbiter from losing acknowledged writes in a failover that is not forced.
///
/// A node cannot tell a dead peer from a broken link, so one of the two nodes must not decide alone. Either the primary
/// acknowledges nothing without a secondary that could be promoted, or the secondary's promotion needs force. The
/// primary announces the first at the start of each session. A secondary that has received no announcement, as from an
/// earlier release, assumes the second.
final class PeerLoss {
    /// How the end of a session was announced.
    enum Ending {
        /// The secondary may still take its disk for up to date.
        UNANNOUNCED,

        /// The secondary has reported that it stops. Its promotion needs force from then on.
        BY_SECONDARY,

        /// The primary has requested a clean end. The secondary may have stored that both disks are equal, and then
        /// needs no force under any policy.
        BY_PRIMARY
    }

    private PeerLoss() {}

    /// Whether a primary that has lost its secondary may continue only after the secondary has stored that it is
    /// outdated.
    static boolean needsOutdatedPeer(PairState node) {
        if (!node.settings.reliesOnPeer(node.mode)
                || node.record.filter(DurableRecord::isShared).isEmpty()) {
            return false;
        }
        return switch (node.onPeerLoss()) {
            case WAIT -> node.ending != Ending.BY_SECONDARY;
            case CONTINUE -> node.ending == Ending.BY_PRIMARY;
            case STOP -> false;
        };
    }

    /// Whether a primary holds its writes when the secondary of a running pair falls silent.
    static boolean holdsOnSilence(PairState node) {
        return node.onPeerLoss() != OnPeerLoss.CONTINUE;
    }

    /// Returns why a disconnected secondary cannot know that it has every acknowledged write.
    static Optional<String> doubt(PairState node, FailoverTo to) {
        if (node.stopping) {
            return Optional.of("this node is stopping, so its primary may have continued alone");
        }
        boolean lostInSession = node.record.filter(DurableRecord::open).isPresent();
        // A failover to the checkpoint drops the later writes in any case.
        boolean promisesAllWrites = to == FailoverTo.LATEST && node.settings.reliesOnPeer(node.mode);
        return Optional.of("this node cannot know whether its primary has acknowledged writes without it, because the"
                        + " primary has --on-peer-loss continue or runs an earlier release")
                .filter(_ -> lostInSession && promisesAllWrites && !node.primaryHolds);
    }
}
