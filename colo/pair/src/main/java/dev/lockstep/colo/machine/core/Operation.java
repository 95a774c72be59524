package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Message;

/// The operation that a node has in progress. It waits for the event with its ticket; requests that
/// arrive meanwhile are deferred.
public interface Operation {
    /// Returns the ticket or call that the operation waits for; 0 if there is none.
    long ticket();

    /// Returns the party that waits for the outcome.
    default Requester requester() {
        return Requester.SELF;
    }

    /// Whether the operation ends the process of a primary.
    default boolean stopsPrimary() {
        return false;
    }

    /// Primary: becomes the secondary.
    record Demoting(long ticket) implements Operation {}

    /// Secondary: gives a disk another size.
    record Growing(Growing.Stage stage, long ticket, Requester requester, Message.Grow request) implements Operation {
        public enum Stage {
            /// Closes the session.
            FENCING,
            /// In a pair: stores that the buffers, which have the old size, are given up.
            STORING,
            /// Resizes the disk.
            GROWING
        }

        public Growing at(Growing.Stage next, long nextTicket) {
            return new Growing(next, nextTicket, requester, request);
        }
    }

    /// No operation.
    record Idle() implements Operation {
        @Override
        public long ticket() {
            return 0;
        }
    }

    /// Secondary: stops.
    record Stopping(long ticket, Requester requester) implements Operation {}
}
