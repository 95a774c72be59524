package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Trigger;

/// The operations that only a member has.
sealed interface MemberOperation extends Operation {
    /// Member: clears the marks of regions that all members have.
    record Sweeping(Sweeping.Stage stage, long ticket, Requester requester) implements MemberOperation {
        enum Stage {
            /// Primary: flushes all members.
            FLUSHING,
            /// Stores the number of the sweep.
            STORING,
            /// Clears the marks.
            CLEARING
        }
    }

    /// Primary: drains its clients in order to stop, to switch over or to resize.
    ///
    /// @param order an [Order.Quit], [Order.Switchover] or [Order.Resize]
    /// @param sinceNanos when the stage began
    record Leaving(Leaving.Stage stage, long ticket, Requester requester, Order order, long sinceNanos)
            implements MemberOperation {
        enum Stage {
            /// Flushes all disks, while the clients still write.
            FLUSHING,
            /// Drains the clients and flushes.
            DRAINING,
            /// Stores the clean stop.
            STORING,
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

    /// A new node checks that the other members are new too, before the volume's first promotion.
    record Founding(Requester requester) implements MemberOperation {
        @Override
        public long ticket() {
            return 0;
        }
    }

    /// Secondary: begins a session.
    ///
    /// @param next the record of the session
    record Accepting(Accepting.Stage stage, long ticket, Requester requester, Message.Join join, DurableRecord next)
            implements MemberOperation {
        enum Stage {
            /// Closes the previous session.
            FENCING,
            /// Drains the data path.
            DRAINING,
            /// Stores the record.
            STORING
        }

        Accepting at(Accepting.Stage nextStage, long nextTicket) {
            return new Accepting(nextStage, nextTicket, requester, join, next);
        }
    }

    /// Secondary: stores that its resync is complete.
    record Completing(Completing.Stage stage, long ticket, Requester requester, long epoch) implements MemberOperation {
        enum Stage {
            /// Drains the target and flushes.
            DRAINING,
            /// Stores the epoch.
            STORING
        }
    }

    /// Secondary: becomes the primary.
    record Promoting(Promoting.Stage stage, long ticket, Requester requester, Promoting.Plan plan)
            implements MemberOperation {
        /// How a member is promoted.
        ///
        /// @param force whether an operator has confirmed that the other members are gone
        /// @param losesWrites whether flushed writes may be dropped
        record Plan(Trigger trigger, boolean force, boolean losesWrites) {}

        enum Stage {
            /// Replaces the arbiter's membership record.
            CLAIMING,
            /// Closes the primary's session.
            FENCING,
            /// Waits until the read lease of the old primary has expired.
            WAITING_FOR_LEASE,
            /// Drains the data path.
            DRAINING,
            /// Stores the new generation.
            STORING
        }

        Promoting at(Promoting.Stage next, long nextTicket) {
            return new Promoting(next, nextTicket, requester, plan);
        }
    }
}
