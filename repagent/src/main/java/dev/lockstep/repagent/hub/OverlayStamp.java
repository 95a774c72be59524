package dev.lockstep.repagent.hub;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicLong;

/// Ties the data file of a recovered disk to its map, which may be from a later time in a copy of the directory.
///
/// The file is longer than the disk by one sector, plus one for each cluster that it holds. That part is a hole. The
/// stamp is the length because `cp`, `tar` and `rsync` read it before the data. Files of earlier releases have none,
/// and such a release does not update it.
final class OverlayStamp extends FilterDevice {
    private final Gate file;
    private final AtomicLong length = new AtomicLong();

    OverlayStamp(Gate file) {
        super(file);
        this.file = file;
    }

    /// Checks the stamp against an overlay that has just been opened on this file, and keeps it up to date.
    void attach(BufferOverlay overlay, Path path) throws IOException {
        long cluster = overlay.clusterBytes();
        length.set(overlay.size() + (1 + overlay.heldBytes() / cluster) * SECTOR_BYTES);
        if (file.size() > overlay.size() && file.size() < length.get()) {
            throw new IOException(
                    ("%s does not match its map. If it is from a copy of a running hub, it lacks writes of the guest: "
                                    + "restore the directory from a snapshot, or these writes read as zeroes. If the guest has "
                                    + "run on an earlier release after a downgrade, nothing is missing. To use the disk as it "
                                    + "is, run: truncate -s %d '%s'")
                            .formatted(
                                    path.getFileName(),
                                    overlay.size(),
                                    path.toAbsolutePath().toString().replace("'", "'\\''")));
        } else if (file.size() > length.get()) {
            // A crash has interrupted a flush.
            file.resize(length.get());
        }
        overlay.setListener((_, bytes) -> length.addAndGet(Math.ceilDiv(bytes, cluster) * SECTOR_BYTES));
    }

    /// Makes the stamp durable with the data, and so before the map.
    @Override
    public void flush() throws BlockException {
        file.grow(length.get());
        file.flush();
    }
}
