package dev.lockstep.cluster.guest.libvirt;

/// The state of a guest's domain in one host's libvirt.
///
/// @hidden
public enum Instance {
    RUNNING,
    /// Paused by libvirt, as at the end of a migration.
    PAUSED,
    /// Paused with `virsh suspend`.
    SUSPENDED,
    /// Paused by a failed request, which QEMU repeats when it is resumed.
    IO_ERROR,
    /// Paused by a write that has failed with `ENOSPC`.
    NO_SPACE,
    /// Shut down from inside, or with `virsh shutdown`, `destroy` or `managedsave`, since the host has booted.
    SHUT_DOWN,
    /// Off after a migration to another host.
    MIGRATED,
    /// Off because QEMU has received a signal from another process than libvirt.
    TERMINATED,
    /// Undefined, or off for any other reason, such as a crash of QEMU or a reboot of the host.
    OFF;

    /// Reads a state and its reason, as the helper prints them. An unknown state counts as running.
    static Instance parse(String state) {
        return switch (state) {
            case "shut off (shutdown)", "shut off (destroyed)", "shut off (saved)" -> SHUT_DOWN;
            case "shut off (migrated)" -> MIGRATED;
            case "shut off (signal)" -> TERMINATED;
            case "paused (user)" -> SUSPENDED;
            case "paused (I/O error)" -> IO_ERROR;
            case "paused (no space)" -> NO_SPACE;
            default -> state.startsWith("shut off") ? OFF : state.startsWith("paused") ? PAUSED : RUNNING;
        };
    }

    /// Whether a QEMU process exists.
    public boolean isActive() {
        return this == RUNNING || isPaused();
    }

    public boolean isPaused() {
        return this == PAUSED || this == SUSPENDED || awaitsStorage();
    }

    public boolean awaitsStorage() {
        return this == IO_ERROR || this == NO_SPACE;
    }
}
