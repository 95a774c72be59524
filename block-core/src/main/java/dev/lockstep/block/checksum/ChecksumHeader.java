package dev.lockstep.block.checksum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockLedger.Trust;
import dev.lockstep.block.format.HostFile;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/// The header of a member's checksum file. It has two copies of 1 MiB, which are written and synced in turn, so the
/// first intact one is the newest. `docs/design/checksums.md` has the format.
///
/// @param label a number that ties the file to its user's other files
/// @param serial how often the file has been synced with new content
/// @param isOpen whether the image may have changed since its checksums were made durable
/// @param writesUnmarked whether that may also have happened outside the marks of the write-intent bitmap
/// @param hasSeals whether the [SectorSeals] are up to date. A release without them drops this field
/// @param trust what a mismatch with an unconfirmed checksum shows. A release without that drops this field
/// @param wrongData the checksum of what each bad block holds, by the block's number
record ChecksumHeader(
        long imageBytes,
        long label,
        long serial,
        boolean isOpen,
        boolean writesUnmarked,
        boolean hasSeals,
        Trust trust,
        Map<Entry, List<Run>> entries,
        Map<Long, Integer> wrongData) {
    private static final int COPY_BYTES = 1 << 20;
    static final int BYTES = 2 * COPY_BYTES;

    /// `LSCRC002`.
    private static final long MAGIC = 0x3230_3043_5243_534cL;

    /// The magic, and the length and the CRC-32C of what follows.
    private static final int PREFIX_BYTES = 16;

    private static final int PAGE_BYTES = 4096;

    /// Reads the header; empty if neither copy is intact.
    ///
    /// @throws BlockException if neither copy is readable
    static Optional<ChecksumHeader> read(HostFile file) throws BlockException {
        Optional<ChecksumHeader> first;
        try {
            first = read(file, 0);
        } catch (BlockException _) {
            first = Optional.empty();
        }
        return first.isPresent() ? first : read(file, COPY_BYTES);
    }

    private static Optional<ChecksumHeader> read(HostFile file, long offset) throws BlockException {
        ByteBuffer prefix = allocate(PREFIX_BYTES);
        file.read(offset, prefix);
        long magic = prefix.flip().getLong();
        int length = prefix.getInt();
        if (magic != MAGIC || length <= 0 || length > COPY_BYTES - PREFIX_BYTES) {
            return Optional.empty();
        }
        ByteBuffer body = allocate(length);
        file.read(offset + PREFIX_BYTES, body);
        try {
            return Digests.crc32c(body.flip()) == prefix.getInt()
                    ? Optional.of(decode(body.rewind()))
                    : Optional.empty();
        } catch (BufferUnderflowException _) {
            return Optional.empty();
        }
    }

    private static ChecksumHeader decode(ByteBuffer body) {
        Map<Entry, List<Run>> entries = new EnumMap<>(Entry.class);
        for (Entry entry : Entry.values()) {
            List<Run> runs = new ArrayList<>();
            for (int left = body.getInt(); left > 0; left--) {
                runs.add(new Run(body.getLong(), body.getLong()));
            }
            entries.put(entry, runs);
        }
        Map<Long, Integer> wrongData = new TreeMap<>();
        for (int left = body.getInt(); left > 0; left--) {
            wrongData.put(body.getLong(), body.getInt());
        }
        return new ChecksumHeader(
                body.getLong(),
                body.getLong(),
                body.getLong(),
                body.get() != 0,
                body.get() != 0,
                body.hasRemaining() && body.get() != 0,
                decodeTrust(body.hasRemaining() ? body.get() : 0),
                entries,
                wrongData);
    }

    private static Trust decodeTrust(int code) {
        return switch (code) {
            case 1 -> Trust.FULL;
            case 2 -> Trust.UNLESS_MODIFIED;
            default -> Trust.NONE;
        };
    }

    /// Returns this header with the next serial number.
    ChecksumHeader next() {
        return new ChecksumHeader(
                imageBytes, label, serial + 1, isOpen, writesUnmarked, hasSeals, trust, entries, wrongData);
    }

    /// Stores the header durably.
    void write(HostFile file) throws BlockException {
        int runCount = entries.values().stream().mapToInt(List::size).sum();
        ByteBuffer copy = allocate(2 * PAGE_BYTES + (runCount + wrongData.size()) * 2 * Long.BYTES)
                .position(PREFIX_BYTES);
        for (List<Run> runs : entries.values()) {
            copy.putInt(runs.size());
            runs.forEach(run -> copy.putLong(run.first()).putLong(run.end()));
        }
        copy.putInt(wrongData.size());
        wrongData.forEach((block, checksum) -> copy.putLong(block).putInt(checksum));
        copy.putLong(imageBytes)
                .putLong(label)
                .putLong(serial)
                .put((byte) (isOpen ? 1 : 0))
                .put((byte) (writesUnmarked ? 1 : 0))
                .put((byte) (hasSeals ? 1 : 0))
                .put((byte)
                        switch (trust) {
                            case NONE -> 0;
                            case FULL -> 1;
                            case UNLESS_MODIFIED -> 2;
                        });
        ByteBuffer body = copy.slice(PREFIX_BYTES, copy.position() - PREFIX_BYTES);
        copy.limit(Math.ceilDiv(copy.position(), PAGE_BYTES) * PAGE_BYTES);
        copy.rewind().putLong(MAGIC).putInt(body.remaining()).putInt(Digests.crc32c(body));
        for (long offset = 0; offset < BYTES; offset += COPY_BYTES) {
            file.write(offset, copy.rewind());
            file.sync();
        }
    }

    private static ByteBuffer allocate(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }
}
