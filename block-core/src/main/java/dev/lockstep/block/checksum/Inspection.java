package dev.lockstep.block.checksum;

import java.util.List;

/// The result of checking consecutive blocks.
///
/// @param checksums those of the data that was read; undefined for a bad block
public record Inspection(List<BlockState> states, List<Integer> checksums) {}
