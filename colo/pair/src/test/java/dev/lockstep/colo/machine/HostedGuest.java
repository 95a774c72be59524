package dev.lockstep.colo.machine;

/// The virtual machine on one simulated host. The module `colo-vm` supplies one; the defaults are a host without any.
interface HostedGuest {
    HostedGuest NONE = new HostedGuest() {};

    /// Whether the active guest executes instructions.
    default boolean isGuestRunning() {
        return false;
    }

    /// Whether a standby guest follows this one.
    default boolean isProtected() {
        return false;
    }

    /// Makes one random move: progress, an action of the guest, or a fault of QEMU or of the stream.
    default void move(PairWorkload workload) {}

    /// Makes one move without a fault.
    default void progress() {}

    default void acknowledged(PairHost.Write write) {}

    default void answered(Action.Answer answer) {}

    default void crash() {}
}
