package dev.lockstep.block.quorum.state;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Digests;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.file.FileVersion;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.function.BiFunction;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The stored state of a quorum. `docs/design/quorum.md` describes the format.
///
/// @param sequence grows with each store. Its upper half counts the starts
/// @param inUse false after a clean stop
/// @param history the latest runs in which a child has missed acknowledged writes, oldest first
/// @param minority the latest of those runs whose threshold was not a majority; empty if there was none
/// @param recent the offsets of some recent writes, at which another disk is likely to differ
/// @param unsettled where children that have every acknowledged write may still differ
/// @param excluded the [ChildImage#digest] of each of the latest images that were removed from the quorum, or rejected
/// as strangers
public record StateRecord(
        UUID quorum,
        long sequence,
        boolean inUse,
        long size,
        long bitmapDiskBytes,
        List<Generation> history,
        List<Generation> minority,
        List<Long> recent,
        RangeSet unsettled,
        List<Entry> children,
        List<Long> excluded,
        StateExtension extension) {
    public static final int HISTORY_MAX = 64;

    private static final int VERSION = 3;

    /// With [#DISK_BYTES_MAX], limits the memory that the record of a faulty server can take.
    private static final int ENTRIES_MAX = 64;

    private static final long DISK_BYTES_MAX = 1L << 52;

    /// Takes the place of a list's count if a bitmap precedes the list. Version 1 has no bitmaps.
    private static final int BITMAP = -1;

    /// Takes the place of the flag `wasAdmitted` for a child with a stale cache.
    private static final int STALE_CACHE = 2;

    private static final int HEADER_BYTES = Long.BYTES + 2 * Integer.BYTES;

    /// A random number for one start, and how often that run has recorded that children lack acknowledged writes.
    public record Generation(long run, long marks) {}

    /// One child.
    ///
    /// @param id a random number, which the child's own state file names; 0 in versions 1 and 2
    /// @param stored the sequence number that the child's own state file is known to have, or 0
    /// @param length in bytes, when the child was last in use; an interrupted growth leaves it longer than the disk
    /// @param wasAdmitted false if the image at the child's place has never been admitted
    /// @param hasStaleCache whether a flush has failed, so that reading a missed range proves nothing
    /// @param excused while a child is compared, the missed ranges that explain a difference; otherwise null
    public record Entry(
            long id,
            ChildImage image,
            boolean hasCopy,
            long stored,
            long length,
            boolean wasAdmitted,
            boolean hasStaleCache,
            RangeSet missed,
            @Nullable RangeSet excused,
            RangeSet damaged) {
        @Override
        public String toString() {
            return image.place() + (missed.isEmpty() ? " (up to date)" : " (outdated)");
        }
    }

    /// Returns how many starts a sequence number counts.
    public static long starts(long sequence) {
        return sequence >>> Integer.SIZE;
    }

    /// Whether the record has an entry for an image, modified or not.
    public boolean lists(ChildImage image) {
        return children.stream().anyMatch(it -> it.wasAdmitted && it.image.isSame(image));
    }

    /// Returns the number of children without the new one of a replacement in progress.
    public int memberCount() {
        return children.size()
                - (int) extension.successions().stream()
                        .filter(it -> it.replaces() != 0)
                        .count();
    }

    /// The baseline of the write-intent bitmap that belongs to this record.
    public UUID baseline() {
        return new UUID(quorum.getMostSignificantBits(), starts(sequence));
    }

    /// Whether another record describes no acknowledged write that this one lacks. Two majorities overlap, so of
    /// their records the older has none. The caller ensures that this one is not the older.
    ///
    /// @param isMajority whether the present threshold is a majority
    public boolean supersedes(StateRecord other, boolean isMajority) {
        return includes(other.history)
                || (isMajority && quorum.equals(other.quorum) && includes(other.minority) && other.includes(minority));
    }

    /// Whether a child's own state is one that this record knows the child to have received, or the next. That holds
    /// even after its last run has left the history.
    public boolean hasSeen(StateCopy.Contents state) {
        StateRecord other = state.record();
        return other != null
                && quorum.equals(other.quorum)
                && children.stream()
                        .filter(it -> it.id == state.self() && it.stored != 0)
                        .anyMatch(it -> other.sequence <= it.stored + 1);
    }

    /// Whether this record descends from the last of some generations.
    private boolean includes(List<Generation> others) {
        return others.isEmpty()
                || Stream.concat(history.stream(), minority.stream())
                        .anyMatch(it -> it.run == others.getLast().run && it.marks >= others.getLast().marks);
    }

    public StateRecord withHistory(List<Generation> runs) {
        return new StateRecord(
                quorum,
                sequence,
                inUse,
                size,
                bitmapDiskBytes,
                runs,
                minority,
                recent,
                unsettled,
                children,
                excluded,
                extension);
    }

    /// Returns the slot for the state file of the child with the ID `self`.
    ///
    /// @param isServers whether it is for the server's own file instead
    public ByteBuffer encode(long self, boolean isServers) throws IOException {
        var bytes = new ByteArrayOutputStream();
        try (var out = new DataOutputStream(bytes)) {
            out.write(new byte[HEADER_BYTES]);
            out.writeInt(VERSION);
            out.writeLong(self);
            out.writeUTF(quorum.toString());
            out.writeLong(sequence);
            out.writeBoolean(inUse);
            out.writeLong(size);
            out.writeLong(bitmapDiskBytes);
            for (List<Generation> runs : List.of(history, minority)) {
                write(
                        out,
                        runs.stream().flatMap(it -> Stream.of(it.run, it.marks)).toList());
            }
            write(out, recent);
            write(out, unsettled);
            out.writeInt(children.size());
            for (Entry child : children) {
                out.writeUTF(child.image.place());
                out.writeUTF(child.image.version().identity());
                out.writeUTF(child.image.version().modified());
                out.writeBoolean(child.hasCopy);
                out.writeBoolean(child.excused != null);
                out.writeByte(!child.wasAdmitted ? 0 : child.hasStaleCache ? STALE_CACHE : 1);
                out.writeLong(child.id);
                out.writeLong(child.stored);
                out.writeLong(child.length);
                write(out, child.missed);
                write(out, child.damaged);
                if (child.excused != null) {
                    write(out, child.excused);
                }
            }
            write(out, excluded);
            extension.write(out, isServers);
        }
        if (bytes.size() > StateLayout.SLOT_BYTES) {
            throw new BlockException(Kind.NO_SPACE, "the children have missed too many separate ranges; repair them");
        }
        ByteBuffer slot = ByteBuffer.wrap(bytes.toByteArray());
        int length = slot.limit() - HEADER_BYTES;
        return slot.putLong(StateLayout.RECORD_MAGIC)
                .putInt(length)
                .putInt(Digests.crc32c(slot.slice(HEADER_BYTES, length)))
                .rewind();
    }

    /// Returns the contents of a slot, which have no record if it is empty or damaged.
    ///
    /// @throws BlockException with `UNSUPPORTED` for a later version
    public static StateCopy.Contents decode(ByteBuffer slot) throws IOException {
        int length = slot.getLong() == StateLayout.RECORD_MAGIC ? slot.getInt() : -1;
        if (length <= 0
                || length > slot.limit() - HEADER_BYTES
                || slot.getInt() != Digests.crc32c(slot.slice(HEADER_BYTES, length))) {
            return StateCopy.Contents.NONE;
        }
        var in = new DataInputStream(new ByteArrayInputStream(slot.array(), slot.arrayOffset() + HEADER_BYTES, length));
        int version = in.readInt();
        if (version < 1 || version > VERSION) {
            throw new BlockException(Kind.UNSUPPORTED, "a later release has written it; upgrade Lockstep");
        }
        long self = version < 3 ? 0 : in.readLong();
        UUID quorum = UUID.fromString(in.readUTF());
        long sequence = in.readLong();
        boolean inUse = in.readBoolean();
        long size = in.readLong();
        long bitmapDiskBytes = in.readLong();
        if (size < 0 || size > DISK_BYTES_MAX || bitmapDiskBytes < 0) {
            throw new IOException("its sizes are invalid");
        }
        List<Generation> history = readPairs(in, Generation::new);
        List<Generation> minority = version == 1 ? List.of() : readPairs(in, Generation::new);
        List<Long> recent = version == 2 ? readFingerprintOffsets(in) : readNumbers(in);
        RangeSet unsettled = readRanges(in);
        List<Entry> children = readEntries(in, version);
        List<Long> excluded = in.available() > 0 ? readNumbers(in) : List.of();
        // Version 1 shows a low threshold only by the number of outdated children.
        if (version == 1
                && 2 * children.stream().filter(it -> !it.missed.isEmpty()).count() >= children.size()) {
            minority = history.reversed().stream().limit(1).toList();
        }
        var record = new StateRecord(
                quorum,
                sequence,
                inUse,
                size,
                bitmapDiskBytes,
                history,
                minority,
                recent,
                unsettled,
                children,
                excluded,
                in.available() > 0 ? StateExtension.read(in) : StateExtension.NONE);
        return new StateCopy.Contents(record, self, null);
    }

    static int checkCount(int children) throws IOException {
        if (children > ENTRIES_MAX) {
            throw new IOException("it has too many children");
        }
        return children;
    }

    private static List<Entry> readEntries(DataInputStream in, int version) throws IOException {
        List<Entry> entries = new ArrayList<>();
        int count = checkCount(in.readInt());
        while (entries.size() < count) {
            String place = in.readUTF();
            String identity = in.readUTF();
            var image = new ChildImage(place, FileVersion.stored(identity, in.readUTF()));
            boolean hasCopy = in.readBoolean();
            boolean isCompared = in.readBoolean();
            int admission = version < 3 ? 0 : in.readByte();
            boolean wasAdmitted = version < 3 ? !identity.isEmpty() : admission != 0;
            if (version == 2) {
                boolean _ = in.readBoolean();
                wasAdmitted &= !in.readUTF().equals(identity);
                var _ = readFingerprintOffsets(in);
            }
            long id = version < 3 ? 0 : in.readLong();
            long stored = version < 3 ? 0 : in.readLong();
            long length = version < 3 ? 0 : in.readLong();
            RangeSet missed = readRanges(in);
            RangeSet damaged = readRanges(in);
            RangeSet excused = !isCompared ? null : version < 3 ? new RangeSet() : readRanges(in);
            boolean isStale = admission == STALE_CACHE;
            entries.add(new Entry(id, image, hasCopy, stored, length, wasAdmitted, isStale, missed, excused, damaged));
        }
        return entries;
    }

    /// Reads version 2's three lists of offsets with checksums.
    private static List<Long> readFingerprintOffsets(DataInputStream in) throws IOException {
        List<Long> offsets = new ArrayList<>();
        for (int list = 0; list < 3; list++) {
            offsets.addAll(readPairs(in, (offset, _) -> offset));
        }
        return offsets;
    }

    static void write(DataOutputStream out, RangeSet ranges) throws IOException {
        if (ranges instanceof RegionSet set && set.hasBitmap()) {
            out.writeInt(BITMAP);
            set.writeBitmap(out);
        }
        List<Run> runs = (ranges instanceof RegionSet set ? set.exact() : ranges).runs();
        write(out, runs.stream().flatMap(it -> Stream.of(it.first(), it.end())).toList());
    }

    private static void write(DataOutputStream out, List<Long> numbers) throws IOException {
        out.writeInt(numbers.size());
        for (long number : numbers) {
            out.writeLong(number);
        }
    }

    static RangeSet readRanges(DataInputStream in) throws IOException {
        in.mark(Integer.BYTES);
        boolean hasBitmap = in.readInt() == BITMAP;
        if (!hasBitmap) {
            in.reset();
        }
        RangeSet ranges = hasBitmap ? RegionSet.readBitmap(in) : new RangeSet();
        readPairs(in, Run::new).forEach(run -> ranges.add(run.first(), run.end()));
        return ranges;
    }

    private static <T> List<T> readPairs(DataInputStream in, BiFunction<Long, Long, T> pair) throws IOException {
        List<Long> numbers = readNumbers(in);
        return IntStream.range(0, numbers.size() / 2)
                .mapToObj(at -> pair.apply(numbers.get(2 * at), numbers.get(2 * at + 1)))
                .toList();
    }

    private static List<Long> readNumbers(DataInputStream in) throws IOException {
        List<Long> numbers = new ArrayList<>();
        for (int left = in.readInt(); left > 0; left--) {
            numbers.add(in.readLong());
        }
        return numbers;
    }
}
