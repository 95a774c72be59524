package dev.lockstep.block.journal;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Digests;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileContents;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An entry of a segment's file: a 32-byte header followed by data. All numbers are little-endian.
///
/// | offset | field |
/// |---|---|
/// | 0 | CRC-32C of the rest of the entry, data included |
/// | 4 | kind |
/// | 8 | `number` |
/// | 16 | `other` |
/// | 24 | `count` |
/// | 28 | length of the data |
///
/// | kind | `number` | `other` | `count` | data |
/// |---|---|---|---|---|
/// | BEGIN | last sequence number | milliseconds since 1970 | 0: no point; 1: point; 3: quiesced point | name |
/// | SAVED | first [SavedRun#key] | 1 if lost | clusters | before-images; none for zeroes |
/// | CONFIRMED | sequence number that is durable in the images | own position | | |
/// | INDEX | | | runs | key, position and count of each run, sorted |
/// | END | position of the index | last confirmed sequence number | runs | |
/// | REDO | [SavedRun#key] | the log's generation | 1 | the old and the new cluster |
///
/// In a snapshot's segment, `other` of BEGIN is a length up to which the file was durable, or 0.
/// A hub's segment repeats INDEX and BEGIN before END, as `SegmentRedundancy` describes.
///
/// @param data between position and limit
public record JournalEntry(Kind kind, long number, long other, int count, ByteBuffer data) {
    public enum Kind {
        /// The first entry of a file.
        BEGIN(1),
        SAVED(2),
        CONFIRMED(3),
        INDEX(4),
        /// The last entry of a sealed file.
        END(5),
        /// The only entry of a [SegmentList]'s file.
        LIST(6),
        /// A slot of the [RedoLog].
        REDO(7);

        private static final List<Kind> ALL = List.of(values());

        private final int number;

        Kind(int number) {
            this.number = number;
        }

        private static @Nullable Kind of(int number) {
            return number < 1 || number > ALL.size() ? null : ALL.get(number - 1);
        }
    }

    public static final int HEADER_BYTES = 32;

    private static final int OTHER_OFFSET = 16;
    private static final int SEARCH_BYTES = 4096;

    public static final ByteBuffer NOTHING = ByteBuffer.allocate(0).asReadOnlyBuffer();

    JournalEntry(Kind kind, long number, long other, int count) {
        this(kind, number, other, count, NOTHING);
    }

    /// Whether this entry records a run that is [SavedRun#LOST].
    boolean isLost() {
        return kind == Kind.SAVED && other != 0;
    }

    /// Returns the size of the entry in the file.
    int bytes() {
        return HEADER_BYTES + data.remaining();
    }

    /// Appends the entry to a little-endian buffer.
    void put(ByteBuffer to) {
        int start = to.position();
        to.putInt(0).putInt(kind.number).putLong(number).putLong(other);
        to.putInt(count).putInt(data.remaining()).put(data.duplicate());
        int covered = start + Integer.BYTES;
        to.putInt(start, Digests.crc32c(to.duplicate().position(covered).limit(to.position())));
    }

    /// Writes consecutive entries within a file, without a sync. Each has at most [CopyBuffers#BYTES] bytes.
    static void write(BlockDevice file, long position, List<JournalEntry> entries) throws BlockException {
        ByteBuffer pooled = CopyBuffers.take();
        try {
            ByteBuffer out = pooled.duplicate().order(ByteOrder.LITTLE_ENDIAN);
            long at = position;
            for (JournalEntry entry : entries) {
                if (out.remaining() < entry.bytes()) {
                    file.write(at, out.flip(), WriteFlag.NONE);
                    at += out.limit();
                    out.clear();
                }
                entry.put(out);
            }
            file.write(at, out.flip(), WriteFlag.NONE);
        } finally {
            CopyBuffers.giveBack(pooled);
        }
    }

    /// Returns the entry at a position, or null if it is incomplete or fails its checksum.
    public static @Nullable JournalEntry at(FileContents file, long position) {
        if (position < 0 || position > file.byteSize() - HEADER_BYTES) {
            return null;
        }
        ByteBuffer header = copy(file, position, HEADER_BYTES);
        int checksum = header.getInt();
        Kind kind = Kind.of(header.getInt());
        long number = header.getLong();
        long other = header.getLong();
        int count = header.getInt();
        int length = header.getInt();
        if (kind == null || length < 0 || length > file.byteSize() - position - HEADER_BYTES) {
            return null;
        }
        // A damaged length must not cause a large allocation.
        if (length > (kind == Kind.INDEX ? (long) count * SealedSegment.RUN_BYTES : OpenSegment.SAVED_BYTES_MAX)) {
            return null;
        }
        ByteBuffer covered = copy(file, position + Integer.BYTES, HEADER_BYTES - Integer.BYTES + length);
        return Digests.crc32c(covered) == checksum
                ? new JournalEntry(kind, number, other, count, covered.slice(HEADER_BYTES - Integer.BYTES, length))
                : null;
    }

    /// Returns the entry at a position, or null if it is damaged or the drive cannot read it.
    static @Nullable JournalEntry readable(FileContents file, long position) {
        try {
            return at(file, position);
        } catch (UncheckedIOException _) {
            return null;
        }
    }

    /// Whether a CONFIRMED entry follows a position. Everything before such an entry was durable, so a bad entry
    /// there is damage and not the result of a crash.
    static boolean isConfirmedAfter(FileContents file, long position) {
        ByteBuffer others = NOTHING;
        for (long at = position; at <= file.byteSize() - HEADER_BYTES; at++) {
            int index = (int) ((at - position) % SEARCH_BYTES);
            if (index == 0) {
                others = copy(file, at, (int) Math.min(SEARCH_BYTES + HEADER_BYTES, file.byteSize() - at));
            }
            JournalEntry found = others.getLong(index + OTHER_OFFSET) == at ? at(file, at) : null;
            if (found != null && found.kind == Kind.CONFIRMED) {
                return true;
            }
        }
        return false;
    }

    /// Whether the file ends before the entry at a position does.
    static boolean isCutOff(FileContents file, long position) {
        long left = file.byteSize() - position - HEADER_BYTES;
        if (left < 0) {
            return true;
        }
        ByteBuffer header = copy(file, position, HEADER_BYTES);
        int length = header.getInt(HEADER_BYTES - Integer.BYTES);
        return header.getInt(Integer.BYTES) == Kind.SAVED.number
                && length == (long) header.getInt(OTHER_OFFSET + Long.BYTES) * SavedRun.CLUSTER_BYTES
                && length > left;
    }

    /// Reads a range into a little-endian buffer.
    static ByteBuffer copy(FileContents file, long position, int length) {
        return file.read(position, length).order(ByteOrder.LITTLE_ENDIAN);
    }
}
