package dev.lockstep.block.qcow2.table;

/// The reason why clusters become free. The `pass-discard-*` options select the reasons for which they
/// are discarded in the file.
public enum Freed {
    /// The guest discarded or zeroed them.
    REQUEST,
    /// A snapshot was deleted or applied.
    SNAPSHOT,
    /// The disk was shrunk. Always discarded.
    CUT,
    /// They were replaced, for example by copy-on-write.
    OTHER
}
