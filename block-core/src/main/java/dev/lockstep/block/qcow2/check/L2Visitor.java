package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;

/// Visits each L2 table once.
interface L2Visitor {
    /// Visits an entry of the active L1 table that points to a valid L2 table.
    ///
    /// @return the corrected entry
    long activeEntry(long word) throws BlockException;

    /// An L2 table.
    ///
    /// @param tables how many L1 entries point to it
    /// @param active whether one of them is of the active L1 table
    /// @return whether the words were changed
    boolean table(long[] words, long offset, long tables, boolean active) throws BlockException;
}
