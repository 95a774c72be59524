package dev.lockstep.colo.actor;

import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.arbiter.MembershipStore;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.protocol.ArbiterComparison;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// A member's use of its arbiter: it reads and changes the membership record.
final class MemberArbitration implements Arbitration.Protocol {
    /// A member holds no lease, and reads its record once in so many heartbeat intervals.
    private static final int POLL_HEARTBEATS = 5;

    /// A membership record that has not changed is posted again after this many polls.
    private static final int REPORT_POLLS = 10;

    private final MembershipStore store;
    private final ArbiterComparison comparison;
    private final @Nullable Fence fence;
    private final Actor actor;

    /// The record that was last posted, and the polls that have found it since. Used only by [#readRecord].
    private Optional<Membership> reported = Optional.empty();

    private long unchangedPolls;

    MemberArbitration(ArbiterClient client, ArbiterComparison comparison, @Nullable Fence fence, Actor actor) {
        this.store = new MembershipStore(client);
        this.comparison = comparison;
        this.fence = fence;
        this.actor = actor;
    }

    /// Submits a change of the membership record in the background, and posts the outcome.
    void replace(Action.ReplaceMembership change) {
        Thread.ofVirtual().name("colo-record-" + change.ticket()).start(() -> {
            try {
                actor.post(new Event.MembershipReplaced(change.ticket(), fenceAndReplace(change)));
            } catch (IOException | InterruptedException | RuntimeException e) {
                actor.post(new Event.Failed(change.ticket(), FailureSource.ARBITER, Arbitration.reason(e)));
            }
        });
    }

    private Optional<Membership> fenceAndReplace(Action.ReplaceMembership change)
            throws IOException, InterruptedException {
        ReplicaState node = actor.node();
        if (node.role() == Role.SECONDARY) {
            comparison.requireStoreOfPrimary();
        } else if (!change.expected().equals(node.membership())) {
            // A store that lacks this node's record may not be the one that the other members use.
            comparison.announce();
        }
        if (fence != null && change.fences().isPresent() && fence.isNeeded()) {
            // The primary may have continued without this node, or another member may have been promoted.
            Optional<Membership> stored = store.membership(change.history().pair());
            if (!stored.equals(change.expected())) {
                return stored;
            }
            fence.run(Map.of("LOCKSTEP_MEMBER", change.fences().get()));
        }
        return store.replace(change.history(), change.expected(), change.next());
    }

    @Override
    public @Nullable String poll(ReplicaState node, Nonce volume) throws IOException, InterruptedException {
        readRecord(node, volume);
        return null;
    }

    /// Posts the stored record to a node that has a member's name, unless it is known to be unchanged.
    void readRecord(ReplicaState node, Nonce volume) throws IOException, InterruptedException {
        if (node.name().isEmpty()) {
            return;
        }
        Optional<Membership> known = node.membership();
        Optional<Membership> watched = known.isEmpty() ? known : store.watched(volume, known.get());
        unchangedPolls =
                watched.isPresent() && watched.equals(known) && known.equals(reported) ? unchangedPolls + 1 : 0;
        if (unchangedPolls % REPORT_POLLS == 0) {
            reported = watched.isPresent() ? watched : store.membership(volume);
            actor.post(new Event.MembershipRead(reported));
        }
    }

    @Override
    public long pollNanos(ReplicaState node) {
        return POLL_HEARTBEATS * node.settings().heartbeatNanos();
    }

    @Override
    public String consequence() {
        return "the loss of a member makes writes wait";
    }
}
