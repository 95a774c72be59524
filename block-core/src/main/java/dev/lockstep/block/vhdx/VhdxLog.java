package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// The write-ahead log of a VHDX: a ring of 4 KiB sectors. The newest entry points to the oldest one
/// that may not have been applied. See "Log" in the specification.
final class VhdxLog {
    private static final int SECTOR = 4096;
    private static final int ENTRY_BYTES = 64;
    private static final int DESCRIPTOR_BYTES = 32;

    /// Bounds the time to scan the log. The usual size is 1 MiB.
    static final long BYTES_MAX = 256 << 20;

    /// Checksumming may read the log at most this many times. A crash leaves only one broken entry.
    private static final int READS_MAX = 8;

    /// Bounds how much a replay may grow the file. One entry adds a few blocks of at most 256 MiB.
    private static final long GROWTH_MAX = 64L << 30;

    private final HostFile file;
    private final long start;
    private final long bytes;
    private final UUID id;
    private final Map<Long, Entry> entries = new HashMap<>();
    private List<Entry> active = List.of();
    private long checkedBytes;

    /// @param at its offset in the log
    /// @param tail the log offset of the oldest entry to replay
    private record Entry(
            long at, long bytes, long tail, long sequence, int descriptors, long flushedBytes, long fileBytes) {}

    private VhdxLog(HostFile file, VhdxHeader header) {
        this.file = file;
        start = header.logStart();
        bytes = header.logBytes();
        id = header.log();
    }

    /// Scans the log for the entries to replay.
    static VhdxLog open(HostFile file, VhdxHeader header) throws BlockException {
        VhdxLog log = new VhdxLog(file, header);
        if (log.bytes > BYTES_MAX
                || log.bytes % SECTOR != 0
                || log.start < VhdxHeader.END
                || log.start > file.size() - log.bytes) {
            throw file.corrupt("its log of %d bytes at offset %d is invalid".formatted(log.bytes, log.start));
        }
        log.find();
        log.active = log.findActive();
        if (!log.active.isEmpty() && log.active.getLast().flushedBytes() > file.size()) {
            throw new BlockException(
                    BlockException.Kind.CORRUPT,
                    "%s: the file is truncated: its log records a size of %d bytes; copy it again"
                            .formatted(file.description(), log.active.getLast().flushedBytes()));
        }
        if (log.fileBytes() - file.size() > GROWTH_MAX) {
            throw file.corrupt("its log would grow the file to %d bytes".formatted(log.fileBytes()));
        }
        return log;
    }

    /// Returns the minimum file size after the replay.
    long fileBytes() {
        return active.stream().mapToLong(Entry::fileBytes).reduce(file.size(), Math::max);
    }

    /// Applies the entries to the file or to a copy of it. Does not update the header.
    void replay(HostFile target) throws BlockException {
        for (Entry entry : active) {
            apply(entry, target);
        }
        target.sync();
    }

    /// Reads from a log offset, wrapping at the end of the ring.
    private Fields read(long at, int length) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(length).order(ByteOrder.LITTLE_ENDIAN);
        for (long from = at; found.hasRemaining(); from += SECTOR) {
            int piece = Math.min(SECTOR, found.remaining());
            file.read(start + from % bytes, found.limit(found.position() + piece));
            found.limit(length);
        }
        return new Fields(file, "VHDX", found.flip());
    }

    /// Finds all valid entries. The sectors inside a valid entry are not searched.
    private void find() throws BlockException {
        for (long at = 0; at < bytes; ) {
            Entry entry = entry(at);
            if (entry != null) {
                entries.put(at, entry);
            }
            at += entry == null ? SECTOR : entry.bytes;
        }
    }

    private @Nullable Entry entry(long at) throws BlockException {
        Fields head = read(at, ENTRY_BYTES);
        long length = head.u32(8);
        long descriptors = head.u32(24);
        boolean possible = head.has(0, "loge")
                && new UUID(head.u64(32), head.u64(40)).equals(id)
                && length >= SECTOR
                && length <= bytes
                && length % SECTOR == 0
                && descriptors <= length / DESCRIPTOR_BYTES
                && head.u32(12) < bytes;
        if (!possible || checksum(at, length) != head.bytes().getInt(4)) {
            return null;
        }
        return new Entry(at, length, head.u32(12), head.u64(16), (int) descriptors, head.u64(48), head.u64(56));
    }

    private int checksum(long at, long length) throws BlockException {
        checkedBytes += length;
        if (checkedBytes > READS_MAX * bytes) {
            throw file.corrupt("its log is full of broken entries");
        }
        CRC32C sum = new CRC32C();
        for (long done = 0; done < length; done += SECTOR) {
            ByteBuffer sector = read(at + done, SECTOR).bytes();
            sum.update(done == 0 ? sector.putInt(4, 0) : sector);
        }
        return (int) sum.getValue();
    }

    /// Returns the newest complete sequence of entries, oldest first. There is none if the writer was
    /// killed after it announced the log in the header and before it finished the first entry.
    private List<Entry> findActive() {
        List<Entry> newest = entries.values().stream()
                .sorted(Comparator.comparingLong(Entry::sequence).reversed())
                .toList();
        for (Entry head : newest) {
            List<Entry> chain = new ArrayList<>();
            Entry next = entries.get(head.tail);
            while (next != null && next.sequence <= head.sequence) {
                chain.add(next);
                if (next.equals(head)) {
                    return List.copyOf(chain);
                }
                Entry after = entries.get((next.at + next.bytes) % bytes);
                next = after != null && after.sequence == next.sequence + 1 ? after : null;
            }
        }
        return List.of();
    }

    private void apply(Entry entry, HostFile changed) throws BlockException {
        int table = ENTRY_BYTES + entry.descriptors * DESCRIPTOR_BYTES;
        long data = entry.at + Math.ceilDiv(table, SECTOR) * (long) SECTOR;
        for (int index = 0; index < entry.descriptors; index++) {
            int place = ENTRY_BYTES + index * DESCRIPTOR_BYTES;
            Fields sector = read(entry.at + place - place % SECTOR, SECTOR);
            int at = place % SECTOR;
            long target = sector.u64(at + 16);
            if (target < 0 || target % SECTOR != 0 || target > entry.fileBytes) {
                throw file.corrupt("its log has an entry for the invalid offset %d".formatted(target));
            }
            if (sector.has(at, "zero")) {
                changed.zero(target, Math.max(0, sector.u64(at + 8)), WriteFlag.NONE);
            } else if (sector.has(at, "desc")) {
                ByteBuffer contents = read(data, SECTOR).bytes();
                contents.putLong(0, sector.u64(at + 8));
                contents.putInt(SECTOR - 4, sector.bytes().getInt(at + 4));
                changed.write(target, contents);
                data += SECTOR;
            } else {
                throw file.corrupt("its log has an entry of an unknown kind");
            }
        }
        if (entry.fileBytes > changed.size()) {
            changed.grow(entry.fileBytes);
        }
    }
}
