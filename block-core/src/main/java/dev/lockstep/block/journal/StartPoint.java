package dev.lockstep.block.journal;

import java.time.Instant;

/// The recovery point that a segment's first entry records.
///
/// @param sequence the sequence number of the last write before the segment
/// @param quiesced whether the guest's file systems were frozen
/// @param name the name given by the operator, or empty
public record StartPoint(long sequence, Instant time, boolean quiesced, String name) {}
