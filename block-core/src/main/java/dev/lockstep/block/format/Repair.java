package dev.lockstep.block.format;

/// What a check repairs.
public enum Repair {
    /// Nothing; the image is only read.
    NONE,
    /// Only leaks.
    LEAKS,
    /// Leaks and corruptions.
    ALL
}
