package dev.lockstep.repagent.hub;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.time.Duration;

/// How a hub is run.
///
/// @param folder where it keeps everything
/// @param keep how far back one can go
/// @param spaceBytes what the journals may take together
/// @param agents where agents connect
/// @param exports where NBD clients do
/// @param monitor where the commands do
public record HubOptions(
        Path folder, Duration keep, long spaceBytes, Address agents, Address exports, Address monitor, PairTls tls) {

    /// Checks that nobody can do with the disks what he wants.
    ///
    /// @param insecure allow that all the same
    /// @throws IllegalArgumentException with one sentence
    public HubOptions checked(boolean insecure) {
        boolean isOpen = insecure || tls.isOn();
        PairTls.checkPrivate("--listen", agents, isOpen);
        PairTls.checkPrivate("--export", exports, isOpen);
        PairTls.checkPrivate("--monitor", monitor, isOpen);
        return this;
    }
}
