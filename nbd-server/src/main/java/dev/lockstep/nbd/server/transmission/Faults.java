package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.server.FaultInjector;

/// The active faults of a server.
///
/// @deprecated use `NbdServer.inject`
@Deprecated
public final class Faults extends FaultInjector {
    /// Creates an empty set of faults.
    public Faults() {}
}
