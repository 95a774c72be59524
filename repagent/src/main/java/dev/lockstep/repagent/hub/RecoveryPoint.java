package dev.lockstep.repagent.hub;

import java.time.Instant;

/// A moment to which the machine's disks can go back: the agent's disks were exactly this.
///
/// @param sequence the last write that it contains
/// @param time when it was, by the agent's clock
/// @param quiesced whether the guest had written everything it knew
/// @param name what the operator called it, or empty
public record RecoveryPoint(long sequence, Instant time, boolean quiesced, String name) {}
