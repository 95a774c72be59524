package dev.lockstep.block.qcow2.table;

/// A run of consecutive host clusters.
///
/// @param cluster the index of the first
/// @param count at least 1
public record HostRange(long cluster, long count) {
    long end() {
        return cluster + count;
    }
}
