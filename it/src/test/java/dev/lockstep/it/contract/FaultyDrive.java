package dev.lockstep.it.contract;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.nio.file.Path;

/// A fault of the preloaded library `it/rigs/faulty-drive.c`. It lasts until it is closed. One thread uses it.
final class FaultyDrive implements AutoCloseable {
    enum Kind {
        /// Reads of one page fail until the whole page is written.
        BAD_SECTOR,
        /// Like [#BAD_SECTOR], but each failure takes 2 s.
        SLOW_BAD_SECTOR,
        /// Every write fails with `ENOSPC`, as on a full copy-on-write file system.
        FULL,
        /// No change reaches the files.
        POWERLESS,
        /// Nothing fails, and successful syncs count as hits.
        COUNT_SYNCS
    }

    private final int number;
    private int hits = -1;

    /// @param files a file, or a glob unless the fault is a bad sector
    /// @param page the offset of a bad sector in bytes
    @SuppressWarnings("EnumOrdinal") // the library has the same order
    FaultyDrive(Kind kind, Path files, long page) {
        try (Arena arena = Arena.ofConfined()) {
            number = Libc.call("drive_add_fault", Libc.text(arena, files.toString()), kind.ordinal(), page);
        }
        assertTrue(number >= 0, "too many faults, or too long a path");
    }

    /// Ends the fault, and returns how many system calls have met it.
    int end() {
        close();
        return hits;
    }

    @Override
    public void close() {
        if (hits < 0) {
            hits = Libc.call("drive_remove_fault", number);
        }
    }
}
