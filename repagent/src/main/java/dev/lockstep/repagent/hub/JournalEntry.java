package dev.lockstep.repagent.hub;

import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// What a segment's file is a row of: 32 bytes, and data. All numbers are little-endian.
///
/// | offset | |
/// |---|---|
/// | 0 | CRC-32C of everything after it, the data included |
/// | 4 | what it is |
/// | 8 | a number |
/// | 16 | another |
/// | 24 | a count |
/// | 28 | the length of the data |
///
/// | what it is | number | another | count | data |
/// |---|---|---|---|---|
/// | BEGIN | the last sequence before it | milliseconds since 1970 | 0: no moment; 1; 3: quiesced |
/// the moment's name |
/// | SAVED | the [SavedRun#key] of the first cluster | 1 if lost | clusters | their old bytes; none: zeroes |
/// | CONFIRMED | the sequence up to which everything is on the images | its own position | | |
/// | INDEX | | | runs | their key, position and count, in order |
/// | END | where the index begins | the last sequence that is confirmed | runs | |
///
/// @param data between position and limit
record JournalEntry(Kind kind, long number, long other, int count, ByteBuffer data) {
    enum Kind {
        /// Only at the beginning of a file.
        BEGIN(1),
        SAVED(2),
        CONFIRMED(3),
        INDEX(4),
        /// Only at the end of a file that is complete.
        END(5);

        private final int number;

        Kind(int number) {
            this.number = number;
        }

        private static @Nullable Kind of(int number) {
            return Arrays.stream(values())
                    .filter(kind -> kind.number == number)
                    .findFirst()
                    .orElse(null);
        }
    }

    static final int HEADER_BYTES = 32;

    private static final int OTHER_OFFSET = 16;
    private static final ValueLayout.OfLong OTHER = ValueLayout.JAVA_LONG_UNALIGNED.withOrder(ByteOrder.LITTLE_ENDIAN);

    static final ByteBuffer NOTHING = ByteBuffer.allocate(0).asReadOnlyBuffer();

    JournalEntry(Kind kind, long number, long other, int count) {
        this(kind, number, other, count, NOTHING);
    }

    /// Whether this entry records a run that is [SavedRun#LOST].
    boolean isLost() {
        return kind == Kind.SAVED && other != 0;
    }

    /// Bytes it takes in the file.
    int bytes() {
        return HEADER_BYTES + data.remaining();
    }

    /// Appends it to a little-endian buffer with an array.
    void put(ByteBuffer to) {
        int start = to.position();
        to.putInt(0).putInt(kind.number).putLong(number).putLong(other);
        to.putInt(count).putInt(data.remaining()).put(data.duplicate());
        int covered = start + Integer.BYTES;
        to.putInt(start, checksum(to.duplicate().position(covered).limit(to.position())));
    }

    /// The entry at a position, or null if there is none that is whole.
    static @Nullable JournalEntry at(MemorySegment file, long position) {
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
        return checksum(covered) == checksum
                ? new JournalEntry(kind, number, other, count, covered.slice(HEADER_BYTES - Integer.BYTES, length))
                : null;
    }

    /// Returns the entry at a position, or null if it is damaged or the drive cannot read it.
    static @Nullable JournalEntry readable(MemorySegment file, long position) {
        try {
            return at(file, position);
        } catch (InternalError _) {
            // The JVM throws this for an I/O error in a mapped file.
            return null;
        }
    }

    /// Whether something was confirmed behind a position. Everything before it was durable then, so
    /// what is missing is no crash's doing.
    static boolean isConfirmedAfter(MemorySegment file, long position) {
        for (long at = position; at <= file.byteSize() - HEADER_BYTES; at++) {
            JournalEntry found = file.get(OTHER, at + OTHER_OFFSET) == at ? at(file, at) : null;
            if (found != null && found.kind == Kind.CONFIRMED) {
                return true;
            }
        }
        return false;
    }

    /// The JVM survives a sector that cannot be read only where it copies, with an InternalError.
    static ByteBuffer copy(MemorySegment file, long position, int length) {
        return ByteBuffer.wrap(file.asSlice(position, length).toArray(ValueLayout.JAVA_BYTE))
                .order(ByteOrder.LITTLE_ENDIAN);
    }

    static int checksum(ByteBuffer bytes) {
        CRC32C checksum = new CRC32C();
        checksum.update(bytes);
        return (int) checksum.getValue();
    }
}
