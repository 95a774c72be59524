package dev.lockstep.cluster.guest.libvirt;

import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// The state of a guest's domain in one host's libvirt.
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

    private static final Pattern SIGNAL = Pattern.compile("terminating on signal [0-9]+(?: from pid ([0-9]+))?");

    /// Interprets the helper's reply to `domstate`. An unknown state counts as running.
    static Instance parse(String reply) {
        String[] fields = (reply + "\t\t").split("\t", -1);
        String state = fields[0];
        String details = fields[1];
        return switch (state) {
            case "shut off (shutdown)" -> wasSignalled(details, fields[2]) ? TERMINATED : SHUT_DOWN;
            case "shut off (destroyed)", "shut off (saved)" -> SHUT_DOWN;
            case "shut off (migrated)" -> MIGRATED;
            // The gate pauses a guest while its TPM waits for a volume.
            case "paused (user)" -> details.equals("gate") ? IO_ERROR : SUSPENDED;
            case "paused (I/O error)" -> details.contains("no space") ? NO_SPACE : IO_ERROR;
            default -> state.startsWith("shut off") ? OFF : state.startsWith("paused") ? PAUSED : RUNNING;
        };
    }

    /// libvirt reports the end of QEMU by any signal as a shutdown, and sends one itself after a real shutdown.
    private static boolean wasSignalled(String logLine, String libvirtPids) {
        Matcher signal = SIGNAL.matcher(logLine);
        return signal.find()
                && !logLine.contains("libvirtd")
                && !logLine.contains("virtqemud")
                && Stream.of(libvirtPids.split(" ")).noneMatch(pid -> pid.equals(signal.group(1)));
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
