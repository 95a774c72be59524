package dev.lockstep.block.qcow2.table;

/// Computes the new entries for a run of clusters.
public interface EntryChange {
    /// Returns the entry that replaces `before`.
    ///
    /// @param cluster the guest offset of the cluster
    Entry after(Entry before, long cluster);
}
