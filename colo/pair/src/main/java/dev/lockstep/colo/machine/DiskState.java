package dev.lockstep.colo.machine;

import java.util.Locale;

/// The state of a node's own disk, independent of its role and of the connection to its peer.
public enum DiskState {
    /// The disk holds every acknowledged write.
    UP_TO_DATE,
    /// The disk is usable, but without the peer it is unknown whether newer writes exist.
    CONSISTENT,
    /// The disk is usable, and the peer is known to have newer writes.
    OUTDATED,
    /// The disk was never synchronised, was replaced, or is the target of an unfinished resync.
    INCONSISTENT,
    /// The disk failed a request or did not answer within the I/O time-out.
    FAILED;

    /// Returns the name used in the status.
    public String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
