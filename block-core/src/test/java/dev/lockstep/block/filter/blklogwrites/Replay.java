package dev.lockstep.block.filter.blklogwrites;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/// Reconstructs disk contents from a write log.
///
/// @param records the log's entries
public record Replay(List<Logged> records) {
    /// A log entry, with offsets and lengths in bytes.
    ///
    /// @param flags the flags as stored in the log
    /// @param data the data written; empty for a discard
    /// @param end the log offset of the next entry
    @SuppressWarnings("ArrayRecordComponent") // Entries are not compared.
    public record Logged(long offset, long length, long flags, byte[] data, String mark, long end) {
        /// Returns whether this entry makes all earlier entries durable.
        public boolean isFlush() {
            return (flags & LogEntry.FLUSH) != 0;
        }

        /// Returns whether this entry is durable without a flush.
        public boolean isDurable() {
            return (flags & LogEntry.FUA) != 0;
        }

        /// Applies this entry to a disk, growing the disk if necessary.
        public byte[] applyTo(byte[] disk) {
            int needed = (int) (offset + length);
            byte[] changed = needed > disk.length ? Arrays.copyOf(disk, needed) : disk;
            Arrays.fill(changed, (int) offset, needed, (byte) 0);
            System.arraycopy(data, 0, changed, (int) offset, data.length);
            return changed;
        }
    }

    /// Reads as many entries as the log declares.
    public static Replay of(Path path) throws BlockException {
        try (FileDevice file = FileDevice.open(FileOptions.of(path).asReadOnly())) {
            Gate log = Gate.readOnly(file);
            Superblock head = Superblock.read(log);
            List<Logged> found = new ArrayList<>();
            long at = 1;
            while (found.size() < head.entries()) {
                LogEntry entry = LogEntry.read(log, at, head.sectorBytes());
                found.add(record(log, entry, at, head.sectorBytes()));
                at += 1 + entry.dataSectors();
            }
            return new Replay(found);
        }
    }

    private static Logged record(Gate log, LogEntry entry, long at, int unit) throws BlockException {
        byte[] data = new byte[(int) entry.dataSectors() * unit];
        log.read((at + 1) * unit, ByteBuffer.wrap(data));
        byte[] mark = new byte[(int) entry.markBytes()];
        log.read(at * unit + 32, ByteBuffer.wrap(mark));
        return new Logged(
                entry.sector() * unit,
                entry.sectors() * unit,
                entry.flags(),
                data,
                new String(mark, StandardCharsets.UTF_8),
                (at + 1 + entry.dataSectors()) * unit);
    }

    /// Returns how many of the first `count` entries are certain to survive a power failure: those up to and
    /// including the last flush.
    public int durableCount(int count) {
        int last = count;
        while (last > 0 && !records.get(last - 1).isFlush()) {
            last--;
        }
        return last;
    }
}
