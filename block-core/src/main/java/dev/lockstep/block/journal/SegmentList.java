package dev.lockstep.block.journal;

import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.Chain.Boundary;
import dev.lockstep.block.journal.Chain.Link;
import dev.lockstep.block.journal.Segment.Span;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The stored order of a [Chain]'s segments, and its durable boundaries. Not thread-safe.
///
/// Two files hold the same LIST entry, whose `number` increases with each store. They are overwritten in place, one
/// after the other. A deletion therefore needs no space, and damage to one file does not bring back an older list.
/// The number is also stored outside the directory, which reveals a list that was put back after it had been missing,
/// or was replaced by an earlier one.
///
/// The entry has a row for each segment:
///
/// | bytes | field |
/// |---|---|
/// | 8 | the segment's number |
/// | 8 | the size of its file; 0 until it is sealed |
/// | 1 | flags: 1 needs a merge, 2 damaged, 4 an [UnreadableSegment#doubt] |
/// | 1 | the length of the ID of the snapshot that begins here, or 0 |
/// | any | if there is a snapshot, its ID and 8 bytes of image size |
final class SegmentList {
    static final List<String> FILES = List.of("segments.0", "segments.1");

    /// The problem of a segment that the list has as damaged.
    static final String FAILED_EARLIER = "it has failed an earlier check";

    /// Exceeds the number of stores, so that it overtakes a list whose number is unknown.
    private static final long LOSS_STEP = 1L << 32;

    private static final int PAGE_BYTES = 4096;
    private static final int ROW_BYTES = 18;
    private static final int NEEDS_MERGE = 1;
    private static final int DAMAGED = 2;
    private static final int DOUBT = 4;

    private final SegmentDirectory directory;
    private long sequence;

    /// The ID of the [RedoLog] in use, or 0. It is stored as the entry's `other`.
    long logId;

    /// The number of the last list that both files have held.
    private volatile long durable;

    /// The file that is overwritten first, because the other one is known to be valid.
    private int first;

    /// Whether both files hold the last list.
    private boolean isRedundant;

    private boolean isOutdated;

    /// The numbers of the segments that were damaged at the last store.
    private Set<Long> damaged = Set.of();

    SegmentList(SegmentDirectory directory) {
        this.directory = directory;
    }

    /// Opens the listed segments, and recovers those that are not sealed. Returns null if there is no valid list.
    ///
    /// @param hasSegments whether the directory has files of segments
    /// @param known a number that the list is known to have reached
    @Nullable
    List<Link> load(boolean hasSegments, long known) throws IOException {
        JournalEntry one = read(FILES.get(0));
        JournalEntry other = read(FILES.get(1));
        isRedundant = one != null && one.equals(other);
        first = one == null || (other != null && other.number() > one.number()) ? 0 : 1;
        JournalEntry newest = first == 0 ? other : one;
        durable = known;
        sequence = Math.max(known, directory.storedSequence());
        if (newest == null) {
            if (sequence > 0 || hasSegments) {
                sequence += LOSS_STEP;
                directory.storeSequence(sequence, true);
            }
            return null;
        }
        logId = newest.other();
        isOutdated = newest.number() < sequence;
        sequence = Math.max(sequence, newest.number());
        ByteBuffer rows = newest.data().order(ByteOrder.LITTLE_ENDIAN);
        List<Link> links = new ArrayList<>();
        while (rows.hasRemaining()) {
            Span span = Span.of(rows.getLong());
            long bytes = rows.getLong();
            int flags = rows.get();
            byte[] id = new byte[rows.get()];
            rows.get(id);
            Boundary boundary = id.length == 0 ? null : new Boundary(new String(id, US_ASCII), rows.getLong(), true);
            // A segment that is not sealed may begin at a boundary that the restart has lost.
            links.add(new Link(open(span, bytes, flags), boundary, (flags & NEEDS_MERGE) != 0 || bytes == 0));
        }
        return links;
    }

    /// Whether the image has been used with a later list than the loaded one, or without any.
    boolean isOutdated() {
        return isOutdated;
    }

    /// Whether all known damage of a chain is stored.
    boolean hasDamageOf(Chain chain) {
        return damaged.containsAll(damaged(chain));
    }

    private static Set<Long> damaged(Chain chain) {
        return chain.links().stream().filter(Link::isDamaged).map(Link::number).collect(Collectors.toSet());
    }

    /// Any thread may call this.
    long durableNumber() {
        return durable;
    }

    boolean isRedundant() {
        return isRedundant;
    }

    private @Nullable JournalEntry read(String name) throws IOException {
        try (FileContents contents = directory.contents(name)) {
            JournalEntry entry = JournalEntry.readable(contents, 0);
            return entry != null && entry.kind() == JournalEntry.Kind.LIST ? entry : null;
        } catch (NoSuchFileException _) {
            return null;
        }
    }

    private Segment open(Span span, long bytes, int flags) throws IOException {

        if ((flags & DOUBT) != 0) {
            return UnreadableSegment.doubt(span);
        }
        String cause = "it is truncated, or does not match its checksums";
        try {
            Segment segment =
                    bytes == 0 ? OpenSegment.recover(directory, span, true) : SealedSegment.open(directory, span);
            if (segment != null && (bytes == 0 || segment.bytes() == bytes)) {
                if ((flags & DAMAGED) != 0) {
                    BlockException _ = segment.markDamaged(FAILED_EARLIER);
                }
                return segment;
            }
        } catch (NoSuchFileException _) {
            cause = Segment.MISSING;
        } catch (UncheckedIOException _) {
            cause = "the drive cannot read it";
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.CORRUPT) {
                throw e;
            }
        }
        return new UnreadableSegment(span, bytes, cause, false);
    }

    /// Stores a chain durably. After a failure, a restart may find either the old or the new list.
    void store(Chain chain) throws IOException {
        Set<Long> found = damaged(chain);
        List<Link> links = new ArrayList<>(chain.links());
        chain.spares().forEach(spare -> links.add(new Link(spare, null, false)));
        ByteBuffer rows = littleEndian(links.stream()
                .map(Link::boundary)
                .mapToInt(it -> ROW_BYTES + (it == null ? 0 : it.id().length() + Long.BYTES))
                .sum());
        links.forEach(link -> put(link, rows));
        if (rows.position() > OpenSegment.SAVED_BYTES_MAX) {
            throw new BlockException(
                    BlockException.Kind.NO_SPACE, "the snapshots have too many segments; delete the oldest snapshot");
        }
        JournalEntry entry = new JournalEntry(JournalEntry.Kind.LIST, ++sequence, logId, links.size(), rows.flip());
        // Only a write of a whole page replaces a bad sector.
        ByteBuffer bytes = littleEndian(Math.ceilDiv(entry.bytes(), PAGE_BYTES) * PAGE_BYTES);
        entry.put(bytes);
        isRedundant = false;
        List<String> present = directory.namesIfPresent();
        if (present.isEmpty()) {
            directory.make();
        }
        for (int copy = 0; copy < FILES.size(); copy++) {
            String name = FILES.get(first);
            try (BlockDevice device = present.contains(name) ? directory.open(name) : directory.create(name)) {
                HostFile file = HostFile.ofData(new Gate(device));
                file.write(0, bytes.slice(0, Math.clamp(device.size(), entry.bytes(), bytes.capacity())));
                file.sync();
            }
            first = 1 - first;
        }
        isRedundant = true;
        durable = sequence;
        damaged = found;
        try {
            directory.storeSequence(sequence, false);
        } catch (IOException _) {
            // A number that lags raises no suspicion, and a deletion must work on a full pool.
        }
    }

    private static void put(Link link, ByteBuffer rows) {
        Segment segment = link.segment();

        rows.putLong(link.number()).putLong(segment instanceof OpenSegment ? 0 : segment.bytes());
        rows.put((byte) ((link.needsMerge() ? NEEDS_MERGE : 0)
                | (link.isDamaged() ? DAMAGED : 0)
                | (link.isDoubt() ? DOUBT : 0)));
        Boundary boundary = link.boundary();
        if (boundary == null || !boundary.durable()) {
            rows.put((byte) 0);
        } else {
            rows.put((byte) boundary.id().length()).put(boundary.id().getBytes(US_ASCII));
            rows.putLong(boundary.size());
        }
    }

    private static ByteBuffer littleEndian(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }
}
