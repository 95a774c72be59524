package dev.lockstep.it.contract;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;

/// The checksums, seals and log entries that a copy receives from now on, which a power cut may lose or tear.
/// One thread uses it.
final class UnsyncedChecksums implements AutoCloseable {
    private final Path file;
    private final int firstOffset;
    private final FaultyDrive syncs;

    /// Empty if an earlier cell has deleted the file.
    private final byte[] before;

    /// @param firstOffset where the unsynced part of the file begins
    UnsyncedChecksums(Path file, int firstOffset) throws IOException {
        this.file = file;
        this.firstOffset = firstOffset;
        syncs = new FaultyDrive(FaultyDrive.Kind.COUNT_SYNCS, file, 0);
        before = Files.exists(file) ? Files.readAllBytes(file) : new byte[0];
    }

    /// Gives some sectors their former content, unless the file has been synced. The node has crashed.
    void lose(Random random) throws IOException {
        if (syncs.end() > 0 || before.length == 0) {
            return;
        }
        byte[] now = Files.readAllBytes(file);
        byte[] former = Arrays.copyOf(before, now.length);
        for (int at = firstOffset; at < now.length; at += SECTOR_BYTES) {
            int end = Math.min(now.length, at + SECTOR_BYTES);
            if (random.nextBoolean() && !Arrays.equals(former, at, end, now, at, end)) {
                Injury.overwrite(file, at, Arrays.copyOfRange(former, at, end));
            }
        }
    }

    @Override
    public void close() {
        syncs.close();
    }
}
