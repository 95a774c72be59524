package dev.lockstep.colo.vm;

import java.util.List;
import org.jspecify.annotations.Nullable;

/// The status of a virtual machine on one host, as `vm-status` returns it.
///
/// @param role the role of the pair's node
/// @param state the state of the guest, such as `protected`
/// @param faultTolerant whether the guest would continue on the other host if its own died now
/// @param cause why it would not
/// @param origin how the guest came to run on this host: `boot`, or `takeover` with its memory
/// @param pid QEMU's process id
/// @param console the socket of the serial console, on the host that runs the guest
/// @param qmp the socket of QEMU's monitor, on the host that runs the guest
/// @param checkpoints the recent checkpoints, on the primary of a protected guest
/// @param retryMs the time until the next attempt to protect the guest, after one has failed
/// @param warnings what a failover may lose or repeat with this configuration
public record VmStatus(
        String name,
        String role,
        String state,
        boolean faultTolerant,
        @Nullable String cause,
        @Nullable String origin,
        @Nullable Long pid,
        @Nullable String console,
        @Nullable String qmp,
        @Nullable Checkpoints checkpoints,
        @Nullable Long retryMs,
        List<String> warnings) {
    /// The origin of a guest that was booted on this host.
    public static final String BOOT = "boot";

    /// The origin of a guest that has continued on this host with its memory.
    public static final String TAKEOVER = "takeover";

    /// Averages over the last 32 checkpoints.
    ///
    /// @param completed the number of checkpoints since the supervisor started
    /// @param pauseMs how long the guest was stopped
    /// @param storageWaitMs the part of the pause in which the memory waited for the disks
    /// @param bytes the size of the dirty pages and the device state
    public record Checkpoints(long completed, double perSecond, double pauseMs, double storageWaitMs, long bytes) {}
}
