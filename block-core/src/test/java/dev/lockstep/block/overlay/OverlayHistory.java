package dev.lockstep.block.overlay;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;

/// Applies operations to an overlay and its backing disk, and records them in the guest's history to
/// determine the valid post-crash contents.
final class OverlayHistory {
    static final List<Move> MOVES = List.of(Move.values());

    private static final int SECTOR = SECTOR_BYTES;

    /// An operation on a sector that the caller chooses.
    enum Move {
        /// Writes to the overlay.
        WRITE,
        /// Writes to the overlay with FUA.
        WRITE_DURABLY,
        /// Zeroes the whole cluster that contains the sector.
        ZERO,
        /// Flushes the overlay.
        FLUSH,
        /// Writes to the backing disk after preserving the before-image.
        OVERWRITE_BELOW,
        /// Writes to the backing disk instead, and drops the cluster from the overlay.
        COMMIT,
        /// Empties the overlay.
        EMPTY
    }

    private final OverlayFiles files;
    private final BufferOverlay overlay;
    private final Gate gate;
    private final Gate backing;
    private final int size;
    private final AtomicInteger serial = new AtomicInteger();
    final GuestHistory guest;

    OverlayHistory(OverlayFiles files) throws BlockException {
        this.files = files;
        overlay = files.open();
        gate = new Gate(overlay);
        backing = new Gate(files.backing());
        size = (int) gate.size();
        guest = new GuestHistory(DiskModel.read(gate, 0, size));
    }

    void play(Move move, int sector) throws BlockException {
        int offset = sector * SECTOR;
        int start = offset / OverlayFiles.CLUSTER * OverlayFiles.CLUSTER;
        int length = Math.min(OverlayFiles.CLUSTER, size - start);
        long began = files.map().tick();
        switch (move) {
            case WRITE -> {
                byte[] bytes = fresh();
                ByteBuffer source = ByteBuffer.wrap(bytes);
                if (!gate.writeNow(offset, source)) {
                    gate.write(offset, source, WriteFlag.NONE);
                }
                changed(began, offset, bytes, false);
            }
            case WRITE_DURABLY -> {
                byte[] bytes = fresh();
                gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.DURABLE);
                changed(began, offset, bytes, true);
            }
            case ZERO -> {
                gate.zero(start, length, WriteFlag.UNMAP);
                changed(began, start, new byte[length], false);
            }
            case FLUSH -> {
                gate.flush();
                guest.flushed(began, files.map().tick());
            }
            case OVERWRITE_BELOW -> {
                overlay.preserve(offset, SECTOR);
                backing.write(offset, ByteBuffer.wrap(fresh()), WriteFlag.NONE);
            }
            case COMMIT -> {
                byte[] cluster = guest.bytes(start, length);
                System.arraycopy(fresh(), 0, cluster, offset - start, SECTOR);
                backing.write(start, ByteBuffer.wrap(cluster), WriteFlag.NONE);
                overlay.drop(start, length);
                changed(began, start, cluster, false);
            }
            case EMPTY -> {
                backing.flush();
                began = files.map().tick();
                overlay.makeEmpty();
                changed(began, 0, DiskModel.read(backing, 0, size), true);
            }
        }
    }

    /// Returns data that differs from all earlier writes.
    private byte[] fresh() {
        byte[] bytes = new byte[SECTOR];
        Arrays.fill(bytes, (byte) serial.incrementAndGet());
        bytes[0] = 1;
        return bytes;
    }

    private void changed(long began, int offset, byte[] bytes, boolean durable) {
        guest.changed(began, files.map().tick(), offset, bytes, durable);
    }

    /// Asserts that the overlay reads back the data written.
    void check() throws BlockException {
        guest.check(0, DiskModel.read(gate, 0, size));
    }
}
