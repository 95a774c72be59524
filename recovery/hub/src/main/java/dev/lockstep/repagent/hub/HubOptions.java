package dev.lockstep.repagent.hub;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.server.MutualTls;
import java.nio.file.Path;
import java.time.Duration;

/// The configuration of a hub.
///
/// @param directory the directory for all replicas and journals
/// @param keep the retention period
/// @param spaceBytes the size limit for all journals together
/// @param agents the address for agents
/// @param exports the address for NBD clients
/// @param monitor the address of the QMP monitor
/// @param maxLag the greatest age of its newest recovery point at which a machine is protected
public record HubOptions(
        Path directory,
        Duration keep,
        long spaceBytes,
        Address agents,
        Address exports,
        Address monitor,
        MutualTls tls,
        Duration maxLag) {
    /// Rejects addresses that other hosts can reach without TLS, and a `maxLag` that cannot be met.
    ///
    /// @param insecure whether to allow them
    /// @throws IllegalArgumentException with a message for the operator
    public HubOptions checked(boolean insecure) {
        if (maxLag.toSeconds() < 2 || maxLag.toNanosPart() != 0) {
            throw new IllegalArgumentException(
                    "invalid --max-lag: use whole seconds, and at least 2, because an agent sends one recovery point a second");
        }
        boolean isOpen = insecure || tls.isOn();
        MutualTls.checkPrivate("--listen", agents, isOpen);
        MutualTls.checkPrivate("--export", exports, isOpen);
        MutualTls.checkPrivate("--monitor", monitor, isOpen);
        return this;
    }
}
