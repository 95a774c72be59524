package dev.lockstep.it.contract;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;

/// The checksums and seals that a node writes from now on, which a power cut may lose or tear. One thread uses it.
final class UnsyncedChecksums implements AutoCloseable {
    private final Path file;
    private final FaultyDrive syncs;

    /// Empty if an earlier cell has deleted the file.
    private final byte[] before;

    UnsyncedChecksums(Path file) throws IOException {
        this.file = file;
        syncs = new FaultyDrive(FaultyDrive.Kind.COUNT_SYNCS, file, 0);
        before = Files.exists(file) ? Files.readAllBytes(file) : new byte[0];
    }

    /// Gives some sectors their former content, unless the file has been synced. The node has crashed.
    void lose(Random random) throws IOException {
        if (syncs.end() > 0) {
            return;
        }
        for (int at = Injury.FIRST_CHECKSUM; at < before.length; at += SECTOR_BYTES) {
            if (random.nextBoolean()) {
                Injury.overwrite(file, at, Arrays.copyOfRange(before, at, Math.min(before.length, at + SECTOR_BYTES)));
            }
        }
    }

    @Override
    public void close() {
        syncs.close();
    }
}
