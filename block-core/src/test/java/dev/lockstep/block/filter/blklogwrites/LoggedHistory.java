package dev.lockstep.block.filter.blklogwrites;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;

/// Runs a guest workload on an image whose file is logged, and checks the image after a power failure at each
/// log entry. The log's length serves as the clock.
public final class LoggedHistory {
    private final Random random;
    private final Path log;
    private final int diskBytes;
    private final GuestHistory guest;
    private final List<Long> times = new ArrayList<>();

    /// Opens and checks a post-crash image.
    @FunctionalInterface
    public interface Checker {
        /// Opens the file, fails if it is corrupt, and returns the guest-visible contents.
        byte[] open(byte[] file) throws Exception;
    }

    /// Creates a history for a disk with the initial `contents`.
    public LoggedHistory(Random random, Path log, byte[] contents) {
        this.random = random;
        this.log = log;
        diskBytes = contents.length;
        guest = new GuestHistory(contents);
    }

    private long tick() {
        try {
            times.add(Files.size(log));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        return times.size();
    }

    /// Issues a random write, write-zeroes request or, occasionally, flush.
    public void operate(Gate gate) throws BlockException {
        long began = tick();
        if (random.nextInt(6) == 0) {
            gate.flush();
            guest.flushed(began, tick());
            return;
        }
        int length = SECTOR_BYTES * (1 + random.nextInt(8));
        int offset = SECTOR_BYTES * random.nextInt((diskBytes - length) / SECTOR_BYTES + 1);
        byte[] bytes = new byte[length];
        if (random.nextInt(4) == 0) {
            gate.zero(offset, length, WriteFlag.UNMAP);
        } else {
            random.nextBytes(bytes);
            gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
        }
        guest.changed(began, tick(), offset, bytes, false);
    }

    /// Passes `checker` two states for each log entry: one with all writes applied, and one with each write
    /// since the last flush randomly kept or lost.
    ///
    /// @param initial the file's contents before the first entry
    /// @return the number of states checked
    public int verifyEach(byte[] initial, Checker checker) throws Exception {
        Replay replay = Replay.of(log);
        int judged = 0;
        for (int count = 0; count <= replay.records().size(); count++) {
            for (boolean lossy : new boolean[] {false, true}) {
                byte[] file = initial.clone();
                for (int number = 0; number < count; number++) {
                    if (!lossy || number < replay.durableCount(count) || random.nextBoolean()) {
                        file = replay.records().get(number).applyTo(file);
                    }
                }
                guest.checkCrashed(instant(replay, count), checker.open(file));
                judged++;
            }
        }
        return judged;
    }

    /// Returns the last time at which the log had at most `count` entries.
    private long instant(Replay replay, int count) {
        long end = count == 0 ? SECTOR_BYTES : replay.records().get(count - 1).end();
        return times.stream().filter(length -> length <= end).count();
    }
}
