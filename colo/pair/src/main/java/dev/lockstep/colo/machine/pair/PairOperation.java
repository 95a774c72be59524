package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Trigger;
import java.util.Optional;

/// The operations that only the node of a pair has.
public sealed interface PairOperation extends Operation {
    /// Primary: begins a session with a secondary.
    ///
    /// @param join the request, once it has been sent
    /// @param lastSynced the value of [PairState#lastSynced] if the secondary accepts
    /// @param copiesBack whether the secondary has writes that this node must fetch first; see [CrashRecovery]
    record Joining(
            Joining.Stage stage,
            long ticket,
            Joining.Plan plan,
            Optional<Message.Join> join,
            Optional<Nonce> lastSynced,
            boolean copiesBack)
            implements PairOperation {
        /// What a join is for.
        public record Plan(Purpose purpose, Requester requester, SyncMode sync, boolean force, Nonce session) {}

        /// Why a primary joins, which decides what it does if the join fails.
        public enum Purpose {
            /// `colo primary` starts. The process exits on failure.
            START,
            /// A degraded primary resynchronises its peer. It stays degraded on failure.
            RESYNC,
            /// A node that was last the primary resumes. It becomes the primary when the peer accepts.
            RESUME,
            /// The node has taken over in a switchover. It continues alone on failure.
            TAKEOVER,
            /// Both disks have been resized. The node continues alone on failure.
            RESIZE;

            /// Whether a stop may interrupt the join. The others hold the guest and end soon.
            boolean isOptional() {
                return this == START || this == RESYNC;
            }
        }

        public enum Stage {
            /// Waits for the secondary's record.
            QUERYING,
            /// Waits for the secondary to accept the session.
            JOINING,
            /// Opens the remote child.
            ATTACHING,
            /// Copies back what this node has lost in a crash.
            COPYING_BACK,
            /// Stores the outcome.
            STORING,
            /// Stores that the secondary may have joined, because its reply was lost.
            DOUBTING
        }

        @Override
        public Requester requester() {
            return plan.requester();
        }

        Joining at(Joining.Stage next, long nextTicket) {
            return new Joining(next, nextTicket, plan, join, lastSynced, copiesBack);
        }
    }

    /// Primary: takes a checkpoint, or ends a resync with one.
    ///
    /// @param withMemory whether the checkpoint includes the guest's memory
    record Checkpointing(
            Checkpointing.Stage stage,
            long ticket,
            Requester requester,
            boolean withMemory,
            long firstSentNanos,
            long sentNanos)
            implements PairOperation {
        public enum Stage {
            /// Stores that the outcome is in doubt, while the guest still writes.
            DOUBTING,
            /// Flushes both disks, while the guest still writes.
            FLUSHING,
            /// Drains the guest and flushes again.
            DRAINING,
            /// At the end of a resync: stores that the secondary may be promoted from now on.
            SHARING,
            /// Waits for the secondary. Until it replies, only its record holds the outcome.
            SENT,
            /// Stores the new epoch.
            STORING
        }

        Checkpointing at(Checkpointing.Stage next, long nextTicket) {
            return new Checkpointing(next, nextTicket, requester, withMemory, firstSentNanos, sentNanos);
        }
    }

    /// Primary: asks the arbiter whether it may continue alone.
    ///
    /// @param forced whether it continues whatever the answer is
    record Claiming(long ticket, boolean forced) implements PairOperation {}

    /// Primary: stores that its peer is outdated.
    record Degrading(long ticket) implements PairOperation {}

    /// Primary: ends its session with both disks equal, in order to stop, to switch over or to resize.
    ///
    /// @param order an [Order.Quit], [Order.Switchover] or [Order.Resize]
    /// @param sentNanos when the request to the peer was sent that the stage waits for
    record Leaving(Leaving.Stage stage, long ticket, Requester requester, Order order, long sentNanos)
            implements PairOperation {
        public enum Stage {
            /// Flushes both disks, while the guest still writes.
            FLUSHING,
            /// Drains the guest and flushes.
            DRAINING,
            /// Waits for the secondary's last checkpoint.
            SENT,
            /// Stores a clean stop that the secondary has confirmed.
            STORING,
            /// Stores a clean stop of this node alone.
            STORING_ALONE,
            /// Waits for the secondary to take over, before the process exits.
            HANDING_OVER,
            /// Waits for the secondary to grow its disk.
            GROWING_PEER,
            /// Grows the local disk.
            GROWING
        }

        @Override
        public boolean stopsPrimary() {
            return order instanceof Order.Quit;
        }

        Leaving at(Leaving.Stage next, long nextTicket, long nanos) {
            return new Leaving(next, nextTicket, requester, order, nanos);
        }
    }

    /// Either role: a step of role negotiation that waits for the peer's reply.
    record Negotiating(Negotiating.Stage stage, long ticket, Requester requester) implements PairOperation {
        public enum Stage {
            /// A node that last served alone checks that its peer does not serve, before it serves again.
            CONFIRMING,
            /// A former primary has its peer store that it is outdated, before it takes the role again.
            OUTDATING,
            /// A new node checks that its peer is new too, before its first promotion.
            FOUNDING
        }
    }

    /// Primary with a fixed role: waits for the secondary to take over, and then exits.
    record Resigning(long ticket) implements PairOperation {}

    /// Secondary: begins a session.
    ///
    /// @param fresh the checkpoint that new buffers are made for; empty to keep the present buffers or have none
    /// @param snapshot whether the buffers keep the disk's content from before a resync
    record Accepting(
            Accepting.Stage stage,
            long ticket,
            Requester requester,
            Message.Join join,
            DurableRecord next,
            Optional<Identity> fresh,
            boolean snapshot)
            implements PairOperation {
        public enum Stage {
            /// Closes the previous session.
            FENCING,
            /// Drains the guest.
            DRAINING,
            /// Stores the record of the new session.
            STORING
        }

        Accepting at(Accepting.Stage nextStage, long nextTicket) {
            return new Accepting(nextStage, nextTicket, requester, join, next, fresh, snapshot);
        }
    }

    /// Secondary: takes a checkpoint.
    record Swapping(Swapping.Stage stage, long ticket, Requester requester, Swapping.Kind kind, long epoch)
            implements PairOperation {
        public enum Kind {
            /// The primary's manager, or the timer that its operator set, ordered it.
            ORDERED,
            /// The primary's supervisor ordered it, and it includes the memory of the standby guest.
            WITH_MEMORY,
            /// It ends a resync.
            END_OF_RESYNC,
            /// It ends the session.
            LAST,
            /// An operator ordered it on a secondary without a session.
            LOCAL
        }

        public enum Stage {
            /// Closes the session.
            FENCING,
            /// Drains the guest and the target.
            DRAINING,
            /// Waits for the memory of the standby guest.
            WAITING_FOR_MEMORY,
            /// Stores the epoch. This is the commit point of the whole pair's checkpoint.
            STORING
        }

        Swapping at(Swapping.Stage next, long nextTicket) {
            return new Swapping(next, nextTicket, requester, kind, epoch);
        }
    }

    /// Secondary: drops the snapshot that it keeps during a resync.
    record DroppingSnapshot(DroppingSnapshot.Stage stage, long ticket) implements PairOperation {
        public enum Stage {
            /// Drains the guest.
            DRAINING,
            /// Closes the session, because its acknowledged writes could not be drained.
            FENCING,
            /// Stores that there is no snapshot.
            STORING
        }
    }

    /// Secondary: closes a session whose writes a failed flush may have dropped.
    record EndingSession(long ticket) implements PairOperation {}

    /// Secondary: stores that it is outdated.
    record Outdating(Outdating.Stage stage, long ticket, Requester requester) implements PairOperation {
        public enum Stage {
            /// Closes the session.
            FENCING,
            /// Stores the record.
            STORING
        }
    }

    /// Secondary: becomes the primary.
    record Promoting(Promoting.Stage stage, long ticket, Requester requester, Promoting.Plan plan)
            implements PairOperation {
        /// How a node is promoted.
        ///
        /// @param force whether the arbiter's refusal, or writes of the local guest, are overruled
        /// @param losesWrites whether acknowledged writes may be dropped
        public record Plan(FailoverTo to, Trigger trigger, boolean force, boolean losesWrites) {}

        public enum Stage {
            /// Asks the arbiter.
            CLAIMING,
            /// Closes the primary's session.
            FENCING,
            /// Waits until the read lease of the old primary has expired.
            WAITING_FOR_LEASE,
            /// To the latest write: drains the guest, to know whether it wrote.
            DRAINING,
            /// Stores the new generation.
            STORING,
            /// Commits the buffers, while the guest is served.
            COMMITTING,
            /// Stores that the buffers are no longer needed.
            SETTLING
        }

        Promoting at(Promoting.Stage next, long nextTicket) {
            return new Promoting(next, nextTicket, requester, plan);
        }
    }

    /// Primary: becomes the secondary, and then stores that its disk is outdated.
    record DemotingOutdated(long ticket) implements PairOperation {}
}
