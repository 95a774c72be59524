package dev.lockstep.repagent;

/// Whether an agent has found data on a disk that the hub may not know. The protocol transmits the ordinal.
public enum DiskContent {
    /// The agent has not looked, or does not report this.
    UNREPORTED,
    /// The whole disk reads as zeroes.
    BLANK,
    /// The disk has data, or cannot be read.
    DATA,
    /// The agent has found only zeroes so far, and is still reading.
    SCANNING
}
