package dev.lockstep.colo.primary;

import java.time.Instant;

/// The result of a verification that has covered the whole disk, or has found a difference.
///
/// @param differingBytes the size of the ranges that differed and were not repaired
public record VerifyResult(Instant completed, long differingBytes) {}
