package dev.lockstep.repagent.hub.failover;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.text.ShellWords;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicLong;

/// Ties the data file of a recovered disk to its map, which may be from another time in a copy of the directory.
///
/// Two stamps bound the number of clusters in the map. The upper one is the file's length, which `cp`, `tar` and
/// `rsync` read before the data: the disk's size, plus one sector, plus one for each cluster. The lower one is in the
/// sector after the disk, which they read last: the number and its complement, big-endian. The rest is a hole. Files
/// of earlier releases have no stamps, and such a release does not update them.
final class OverlayStamp extends FilterDevice {
    private final Gate file;
    private final AtomicLong length = new AtomicLong();

    /// The lower stamp. After [#attach], the store's lock guards it.
    private long mapped;

    OverlayStamp(Gate file) {
        super(file);
        this.file = file;
    }

    /// Checks the stamps against an overlay that has just been opened on this file, and keeps them up to date.
    void attach(BufferOverlay overlay, DurableStore store, Path path) throws IOException {
        long cluster = overlay.clusterBytes();
        long held = store.held().count();
        length.set(overlay.size() + (1 + held) * SECTOR_BYTES);
        mapped = file.size() < overlay.size() + SECTOR_BYTES ? 0 : readMapped(overlay.size());
        if (held < mapped) {
            throw mismatch(
                    path,
                    overlay.size(),
                    "The map is older, and lacks %d KiB that the guest has written. Restore the directory from a snapshot, or these blocks read as before the failover"
                            .formatted(((mapped - held) * cluster) >> 10));
        } else if (file.size() > overlay.size() && file.size() < length.get()) {
            throw mismatch(
                    path,
                    overlay.size(),
                    "If it is from a copy of a running hub, it lacks writes of the guest: restore the directory from a "
                            + "snapshot, or these writes read as zeroes. If the guest has run on an earlier release after "
                            + "a downgrade, nothing is missing");
        } else if (file.size() > length.get()) {
            // A crash has interrupted a flush.
            file.resize(length.get());
        }
        overlay.setListener((_, bytes) -> length.addAndGet(Math.ceilDiv(bytes, cluster) * SECTOR_BYTES));
        store.setSyncListener(added -> writeMapped(overlay.size(), held + added));
    }

    private static IOException mismatch(Path path, long size, String effect) {
        return new IOException("%s does not match its map. %s. To use the disk as it is, run: truncate -s %d %s"
                .formatted(path.getFileName(), effect, size, ShellWords.quoted(path.toAbsolutePath())));
    }

    /// Returns 0 for a stamp that is unwritten or damaged.
    private long readMapped(long offset) {
        ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
        try {
            file.read(offset, sector);
        } catch (BlockException _) {
            return 0;
        }
        return sector.getLong(0) == ~sector.getLong(Long.BYTES) ? sector.getLong(0) : 0;
    }

    /// Records what the map has durably. That needs no flush, because an earlier value is also a lower bound.
    private void writeMapped(long offset, long clusters) {
        try {
            if (clusters > mapped) {
                file.write(
                        offset,
                        ByteBuffer.allocate(SECTOR_BYTES)
                                .putLong(clusters)
                                .putLong(~clusters)
                                .clear(),
                        WriteFlag.NONE);
                mapped = clusters;
            }
        } catch (BlockException _) {
            // The guest's flush has succeeded. The next one tries again.
        }
    }

    /// Makes the upper stamp durable with the data, and so before the map.
    @Override
    public void flush() throws BlockException {
        file.grow(length.get());
        file.flush();
    }
}
