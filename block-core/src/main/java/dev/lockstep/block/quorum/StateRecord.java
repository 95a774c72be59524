package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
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
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// The stored state of a quorum. `docs/design/quorum.md` describes the format.
///
/// @param sequence grows with each store. Its upper half counts the starts
/// @param inUse false after a clean stop
/// @param history the latest runs in which a child has missed writes, oldest first
/// @param samples the offsets of some recent writes
/// @param unsettled where children that have every acknowledged write may still differ
record StateRecord(
        UUID quorum,
        long sequence,
        boolean inUse,
        long size,
        long bitmapDiskBytes,
        List<Generation> history,
        List<Long> samples,
        RangeSet unsettled,
        List<Entry> children) {
    static final int BYTES_MAX = 256 << 10;
    static final int HISTORY_MAX = 64;

    /// "LSQUORUM".
    static final long MAGIC = 0x4c53_5155_4f52_554dL;

    private static final int VERSION = 2;

    /// Takes the place of a list's count if a bitmap precedes the list. Version 1 has no bitmaps.
    private static final int BITMAP = -1;

    private static final int HEADER_BYTES = Long.BYTES + 2 * Integer.BYTES;

    /// @param run a random number for each start
    /// @param marks how often that run has recorded missed writes
    record Generation(long run, long marks) {}

    /// One child; see [Voter].
    record Entry(Voter.Image image, boolean hasCopy, boolean isChanged, RangeSet missed, RangeSet damaged) {}

    /// The baseline of the write-intent bitmap that belongs to this record.
    UUID baseline() {
        return new UUID(quorum.getMostSignificantBits(), sequence >>> Integer.SIZE);
    }

    /// Whether this record descends from all the missed writes that another one has recorded.
    boolean includes(StateRecord other) {
        if (other.history.isEmpty()) {
            return true;
        }
        Generation last = other.history.getLast();
        return history.stream().anyMatch(it -> it.run == last.run && it.marks >= last.marks);
    }

    ByteBuffer encode() throws BlockException {
        var bytes = new ByteArrayOutputStream();
        try (var out = new DataOutputStream(bytes)) {
            out.write(new byte[HEADER_BYTES]);
            out.writeInt(VERSION);
            out.writeUTF(quorum.toString());
            out.writeLong(sequence);
            out.writeBoolean(inUse);
            out.writeLong(size);
            out.writeLong(bitmapDiskBytes);
            write(
                    out,
                    history.stream().flatMap(it -> Stream.of(it.run, it.marks)).toList());
            write(out, samples);
            write(out, unsettled);
            out.writeInt(children.size());
            for (Entry child : children) {
                out.writeUTF(child.image.place());
                out.writeUTF(child.image.identity());
                out.writeUTF(child.image.modified());
                out.writeBoolean(child.hasCopy);
                out.writeBoolean(child.isChanged);
                write(out, child.missed);
                write(out, child.damaged);
            }
        } catch (IOException e) {
            throw Participant.asBlockException(e);
        }
        if (bytes.size() > BYTES_MAX) {
            throw new BlockException(Kind.NO_SPACE, "the children have missed too many separate ranges; repair them");
        }
        ByteBuffer slot = ByteBuffer.wrap(bytes.toByteArray());
        int length = slot.limit() - HEADER_BYTES;
        return slot.putLong(MAGIC).putInt(length).putInt(checksum(slot, length)).rewind();
    }

    /// Returns the record in a slot, or null if that is empty or damaged.
    ///
    /// @throws BlockException with `UNSUPPORTED` for a later version
    static @Nullable StateRecord decode(ByteBuffer slot) throws IOException {
        int length = slot.getLong() == MAGIC ? slot.getInt() : -1;
        if (length <= 0 || length > slot.limit() - HEADER_BYTES || slot.getInt() != checksum(slot, length)) {
            return null;
        }
        var in = new DataInputStream(new ByteArrayInputStream(slot.array(), slot.arrayOffset() + HEADER_BYTES, length));
        int version = in.readInt();
        if (version < 1 || version > VERSION) {
            throw new BlockException(Kind.UNSUPPORTED, "a later release has written it; upgrade Lockstep");
        }
        return new StateRecord(
                UUID.fromString(in.readUTF()),
                in.readLong(),
                in.readBoolean(),
                in.readLong(),
                in.readLong(),
                readPairs(in, Generation::new),
                readNumbers(in),
                readRanges(in),
                readEntries(in));
    }

    private static List<Entry> readEntries(DataInputStream in) throws IOException {
        List<Entry> entries = new ArrayList<>();
        for (int left = in.readInt(); left > 0; left--) {
            var image = new Voter.Image(in.readUTF(), in.readUTF(), in.readUTF());
            entries.add(new Entry(image, in.readBoolean(), in.readBoolean(), readRanges(in), readRanges(in)));
        }
        return entries;
    }

    private static void write(DataOutputStream out, RangeSet ranges) throws IOException {
        if (ranges instanceof RegionSet set && set.hasBitmap()) {
            out.writeInt(BITMAP);
            set.writeBitmap(out);
            write(out, set.exact());
            return;
        }
        write(
                out,
                ranges.runs().stream()
                        .flatMap(run -> Stream.of(run.first(), run.end()))
                        .toList());
    }

    private static void write(DataOutputStream out, List<Long> numbers) throws IOException {
        out.writeInt(numbers.size());
        for (long number : numbers) {
            out.writeLong(number);
        }
    }

    private static RangeSet readRanges(DataInputStream in) throws IOException {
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

    private static int checksum(ByteBuffer slot, int length) {
        CRC32C crc = new CRC32C();
        crc.update(slot.slice(HEADER_BYTES, length));
        return (int) crc.getValue();
    }
}
