package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import java.util.Optional;

/// Everything that the [Policy] decides on.
///
/// @param node the state of the pair's node
/// @param nanos the time, by the clock of the node's state machine
/// @param protection the primary's current attempt to protect its guest
/// @param poweredOn whether the guest is to run; false after it has powered itself off, and after `vm stop`
/// @param protectionWanted false after `vm unprotect`
/// @param stopping whether the supervisor was asked to stop
/// @param retryDue whether the delay after a failed start or a failed protection has passed
public record Situation(
        ReplicaState node,
        long nanos,
        GuestState guest,
        Optional<Protection> protection,
        boolean poweredOn,
        boolean protectionWanted,
        boolean stopping,
        boolean retryDue) {
    /// The state of this host's QEMU.
    public enum GuestState {
        /// There is no process.
        NONE,
        /// It is the standby, and its migration stream is open.
        STANDBY,
        /// It is the standby, and its migration stream has ended between two commit points.
        DETACHED,
        /// It was the standby, and has exited, hangs, or has failed to load a checkpoint.
        BROKEN,
        /// It runs the virtual machine.
        ACTIVE,
        /// It is active, and the supervisor has stopped the process.
        SUSPENDED,
        /// It is active, and has not answered for the guest time-out.
        FROZEN,
        /// It was active, and has exited, or is protected and has begun to exit after a signal.
        EXITED
    }

    /// The state of the migration stream on the primary.
    public enum StreamState {
        /// The first copy of the memory is on its way, or checkpoints are being taken.
        OPEN,
        /// The guest stays stopped at a committed checkpoint, for a switchover.
        PARKED,
        /// It has ended, and the primary's QEMU may be the cause.
        INTERRUPTED,
        /// It has ended, and the primary's QEMU has answered since.
        ENDED,
        /// It has ended, and the secondary has confirmed that it has no standby guest.
        DISCARDED
    }

    /// An attempt to protect the guest.
    ///
    /// @param session the pair's session in which it began
    /// @param established whether the standby guest has loaded a checkpoint
    public record Protection(Nonce session, StreamState stream, boolean established) {}
}
