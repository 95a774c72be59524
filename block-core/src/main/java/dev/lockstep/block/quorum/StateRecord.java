package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.quorum.Fingerprints.Fingerprint;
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
/// @param minority the latest of those runs whose threshold was not a majority; empty if there was none
/// @param unsettled where children that have every acknowledged write may still differ
/// @param removed the [Voter.Image#digest] of each of the latest children that were removed
record StateRecord(
        UUID quorum,
        long sequence,
        boolean inUse,
        long size,
        long bitmapDiskBytes,
        List<Generation> history,
        List<Generation> minority,
        List<Fingerprint> fingerprints,
        RangeSet unsettled,
        List<Entry> children,
        List<Long> removed) {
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
    record Entry(
            Voter.Image image,
            boolean hasCopy,
            boolean isChanged,
            boolean isUnproven,
            String rejected,
            List<Fingerprint> lastSeen,
            RangeSet missed,
            RangeSet damaged) {}

    /// The baseline of the write-intent bitmap that belongs to this record.
    UUID baseline() {
        return new UUID(quorum.getMostSignificantBits(), sequence >>> Integer.SIZE);
    }

    /// Whether another record describes no acknowledged write that this one lacks. Two majorities overlap, so of
    /// their records the older has none. The caller ensures that this one is not the older.
    ///
    /// @param isMajority whether the present threshold is a majority
    boolean supersedes(StateRecord other, boolean isMajority) {
        return includes(other.history)
                || (isMajority && quorum.equals(other.quorum) && includes(other.minority) && other.includes(minority));
    }

    /// Whether this record descends from the last of some generations.
    private boolean includes(List<Generation> others) {
        return others.isEmpty()
                || Stream.concat(history.stream(), minority.stream())
                        .anyMatch(it -> it.run == others.getLast().run && it.marks >= others.getLast().marks);
    }

    /// Returns this record with the damage and the rejections that another has for the same images.
    StateRecord withDamageOf(StateRecord other) {
        List<Entry> amended = children.stream()
                .map(own -> other.children.stream()
                        .filter(it -> own.image.isSame(it.image))
                        .findFirst()
                        .map(it -> new Entry(
                                own.image,
                                own.hasCopy,
                                own.isChanged,
                                own.isUnproven,
                                it.rejected,
                                it.lastSeen,
                                own.missed,
                                it.damaged))
                        .orElse(own))
                .toList();
        return new StateRecord(
                quorum,
                sequence,
                inUse,
                size,
                bitmapDiskBytes,
                history,
                minority,
                fingerprints,
                unsettled,
                amended,
                removed);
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
            for (List<Generation> runs : List.of(history, minority)) {
                write(
                        out,
                        runs.stream().flatMap(it -> Stream.of(it.run, it.marks)).toList());
            }
            writeFingerprints(out, fingerprints);
            write(out, unsettled);
            out.writeInt(children.size());
            for (Entry child : children) {
                out.writeUTF(child.image.place());
                out.writeUTF(child.image.identity());
                out.writeUTF(child.image.modified());
                out.writeBoolean(child.hasCopy);
                out.writeBoolean(child.isChanged);
                out.writeBoolean(child.isUnproven);
                out.writeUTF(child.rejected);
                writeFingerprints(out, child.lastSeen);
                write(out, child.missed);
                write(out, child.damaged);
            }
            write(out, removed);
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
        UUID quorum = UUID.fromString(in.readUTF());
        long sequence = in.readLong();
        boolean inUse = in.readBoolean();
        long size = in.readLong();
        long bitmapDiskBytes = in.readLong();
        List<Generation> history = readPairs(in, Generation::new);
        List<Generation> minority = version == 1 ? List.of() : readPairs(in, Generation::new);
        List<Fingerprint> fingerprints = new ArrayList<>();
        if (version == 1) {
            readNumbers(in)
                    .forEach(offset ->
                            fingerprints.add(new Fingerprint(offset, Fingerprints.UNKNOWN, Fingerprints.Kind.STALE)));
        } else {
            fingerprints.addAll(readFingerprints(in));
        }
        RangeSet unsettled = readRanges(in);
        List<Entry> children = readEntries(in, version);
        List<Long> removed = in.available() > 0 ? readNumbers(in) : List.of();
        // Version 1 shows a low threshold only by the number of outdated children.
        if (version == 1
                && 2 * children.stream().filter(it -> !it.missed.isEmpty()).count() >= children.size()) {
            minority = history.reversed().stream().limit(1).toList();
        }
        return new StateRecord(
                quorum,
                sequence,
                inUse,
                size,
                bitmapDiskBytes,
                history,
                minority,
                fingerprints,
                unsettled,
                children,
                removed);
    }

    private static List<Entry> readEntries(DataInputStream in, int version) throws IOException {
        List<Entry> entries = new ArrayList<>();
        for (int left = in.readInt(); left > 0; left--) {
            var image = new Voter.Image(in.readUTF(), in.readUTF(), in.readUTF());
            entries.add(new Entry(
                    image,
                    in.readBoolean(),
                    in.readBoolean(),
                    version > 1 && in.readBoolean(),
                    version > 1 ? in.readUTF() : "",
                    version > 1 ? readFingerprints(in) : List.of(),
                    readRanges(in),
                    readRanges(in)));
        }
        return entries;
    }

    private static void writeFingerprints(DataOutputStream out, List<Fingerprint> prints) throws IOException {
        for (Fingerprints.Kind kind : Fingerprints.Kind.values()) {
            write(
                    out,
                    prints.stream()
                            .filter(it -> it.kind() == kind)
                            .flatMap(it -> Stream.of(it.offset(), it.checksum()))
                            .toList());
        }
    }

    private static List<Fingerprint> readFingerprints(DataInputStream in) throws IOException {
        List<Fingerprint> prints = new ArrayList<>();
        for (Fingerprints.Kind kind : Fingerprints.Kind.values()) {
            prints.addAll(readPairs(in, (offset, checksum) -> new Fingerprint(offset, checksum, kind)));
        }
        return prints;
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
