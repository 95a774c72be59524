package dev.lockstep.control.job;

/// When a mirror writes guest data to its target.
public enum CopyMode {
    BACKGROUND,
    WRITE_BLOCKING
}
