package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.PacedTask;
import dev.lockstep.runtime.Time;
import java.time.Duration;

/// Distinguishes a host whose service is stopped from one that is off or disconnected: only the first refuses a
/// connection to its monitor. One thread uses it.
final class HostProbe {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private final PacedTask task = new PacedTask("cannot probe a host", () -> {});
    private volatile boolean refused;

    /// Returns the last result without blocking, and keeps it up to date for as long as it is called.
    boolean isRefused(Libvirt machine, Address monitor) {
        task.offer(monitor, () -> {
            refused = machine.isRefused(monitor);
            Time.sleep(INTERVAL);
            return true;
        });
        return refused;
    }
}
