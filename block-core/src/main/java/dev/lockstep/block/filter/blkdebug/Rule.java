package dev.lockstep.block.filter.blkdebug;

import dev.lockstep.block.file.HostError;
import dev.lockstep.block.graph.Step;
import java.util.Set;

/// A blkdebug rule: the reaction to an event.
sealed interface Rule {
    /// Matches every state.
    int ANY_STATE = 0;

    /// Matches every sector.
    long ANY_SECTOR = -1;

    /// A kind of request, by QEMU's names.
    enum IoType {
        READ,
        WRITE,
        WRITE_ZEROES,
        DISCARD,
        FLUSH,
        BLOCK_STATUS
    }

    /// The event that triggers the rule.
    Step event();

    /// The state in which the rule applies, or [#ANY_STATE].
    int state();

    /// Makes requests fail.
    ///
    /// @param types the request types that fail
    /// @param sector the sector that a request must touch, or [#ANY_SECTOR]; a flush touches none
    /// @param error the error; number 0 lets requests pass and hides later rules
    /// @param once whether only one request fails
    record InjectError(Step event, int state, Set<IoType> types, long sector, HostError error, boolean once)
            implements Rule {
        private static final int SECTOR_BITS = 9;

        boolean matches(IoType type, long offset, long length) {
            boolean touches = sector == ANY_SECTOR
                    || (sector << SECTOR_BITS >= offset && sector << SECTOR_BITS < offset + length);
            return touches && types.contains(type);
        }
    }

    /// Changes the state after all rules of the event have been evaluated.
    record SetState(Step event, int state, int newState) implements Rule {}
}
