package dev.lockstep.cluster.guest;

/// The state of a guest's domain in one host's libvirt.
enum Instance {
    RUNNING,
    PAUSED,
    /// Shut down from inside, or with `virsh shutdown` or `virsh destroy`, since the host has booted.
    SHUT_DOWN,
    /// Off after a migration to another host.
    MIGRATED,
    /// Undefined, or off for any other reason, such as a crash of QEMU or a reboot of the host.
    OFF;

    /// Reads the output of `virsh domstate --reason`. An unknown state counts as running.
    static Instance parse(String state) {
        return switch (state) {
            case "shut off (shutdown)", "shut off (destroyed)" -> SHUT_DOWN;
            case "shut off (migrated)" -> MIGRATED;
            default -> state.startsWith("shut off") ? OFF : state.startsWith("paused") ? PAUSED : RUNNING;
        };
    }

    /// Whether a QEMU process exists.
    boolean isActive() {
        return this == RUNNING || this == PAUSED;
    }
}
