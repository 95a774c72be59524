package dev.lockstep.block.qcow2.table;

/// Newly allocated clusters.
///
/// @param range their position; each has a refcount of 1
/// @param zero whether they are known to read as zeroes
public record Allocated(HostRange range, boolean zero) {}
