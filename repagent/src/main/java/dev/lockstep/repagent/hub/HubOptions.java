package dev.lockstep.repagent.hub;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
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
public record HubOptions(
        Path directory, Duration keep, long spaceBytes, Address agents, Address exports, Address monitor, PairTls tls) {

    /// @deprecated use [#directory]
    @Deprecated
    public Path folder() {
        return directory;
    }

    /// Rejects addresses that other hosts can reach without TLS.
    ///
    /// @param insecure whether to allow them
    /// @throws IllegalArgumentException with a message for the operator
    public HubOptions checked(boolean insecure) {
        boolean isOpen = insecure || tls.isOn();
        PairTls.checkPrivate("--listen", agents, isOpen);
        PairTls.checkPrivate("--export", exports, isOpen);
        PairTls.checkPrivate("--monitor", monitor, isOpen);
        return this;
    }
}
