package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.journal.Chain.Link;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.zip.CRC32C;

/// One replica's share of the verification of snapshots, which follows the offsets of the image. Thread-safe.
///
/// Checksums reveal damage to a segment. They do not reveal a cluster that was already wrong in the image when it was
/// saved, so the replicas also compare the content of each range that one of them has saved. Each segment is assigned
/// to an offset by its number, so that one pass over the image also reads every file once.
public final class SnapshotScrub {
    /// The checksum of a piece that cannot be read.
    public static final long UNREADABLE = -1;

    /// The most that one [#read] or [#patch] transfers.
    public static final int PATCH_BYTES_MAX = 256 << 10;

    /// The work of one step, in pieces. A piece has at most 64 KiB of data.
    private static final int STEP_PIECES = 512;

    private static final int PIECE_BYTES = 64 << 10;

    private final SnapshotDevice device;
    private final SnapshotJournal journal;

    /// A range of a snapshot that begins at a cluster.
    public record Piece(String snapshot, long offset, long length) {}

    /// What a replica has saved in the range of one step.
    ///
    /// @param end where the step must end at the latest, in bytes
    public record Survey(long end, List<Piece> pieces) {}

    /// The state of a replica after it has verified its share of the segments.
    ///
    /// @param bytes how much it has read
    /// @param intact the snapshots that it holds
    /// @param damaged the snapshots that it has found damaged, now or earlier
    /// @param checksums one for each piece
    public record Findings(long bytes, List<String> intact, List<String> damaged, List<Long> checksums) {}

    /// A piece, or a segment to verify if `snapshot` is empty.
    private record Work(Piece piece, long weight) {}

    public SnapshotScrub(SnapshotDevice device) {
        this.device = device;
        this.journal = device.journal;
    }

    /// Returns the saved ranges from an offset on that one step can compare.
    public Survey survey(long offset) throws BlockException {
        return journal.reading(() -> {
            Chain chain = journal.chain();
            List<Work> work = new ArrayList<>();
            for (Link link : chain.links()) {
                if (position(link) >= offset) {
                    work.add(new Work(
                            new Piece("", position(link), 0), link.segment().bytes() / PIECE_BYTES));
                }
            }
            long end = trim(work, offset, device.size());
            for (Snapshot snapshot : chain.snapshots()) {
                if (snapshot.isIntact() && offset < snapshot.size()) {
                    end = trim(work, offset, addPieces(chain, snapshot, offset, end, work));
                }
            }
            return new Survey(
                    end,
                    work.stream().map(Work::piece).filter(it -> it.length > 0).toList());
        });
    }

    private long position(Link link) {
        return Math.floorMod(link.number(), Math.max(1, device.size() / CLUSTER_BYTES)) * CLUSTER_BYTES;
    }

    /// Adds the first pieces of a snapshot, and returns the offset up to which none is left out.
    private long addPieces(Chain chain, Snapshot snapshot, long offset, long end, List<Work> work) throws IOException {
        int first = chain.indexOf(snapshot.id());
        long limit = Math.min(end, snapshot.size());
        long[] reached = {limit};
        try {
            MergedSegments.walk(
                    chain.segments(first, chain.epochEnd(first)),
                    offset / CLUSTER_BYTES,
                    Math.ceilDiv(limit, CLUSTER_BYTES),
                    2 * STEP_PIECES,
                    (from, to, saved) -> {
                        reached[0] = Math.min(limit, to * CLUSTER_BYTES);
                        if (saved != null) {
                            long at = from * CLUSTER_BYTES;
                            work.add(new Work(new Piece(snapshot.id(), at, reached[0] - at), 1));
                        }
                    });
        } catch (NoSuchFileException e) {
            // A missing file is reported by its own verification. After a merge, the caller repeats the survey.
            if (chain.segments(first, chain.epochEnd(first)).stream()
                    .anyMatch(it -> journal.chain().segment(it.span().first()) == null)) {
                throw e;
            }
            return end;
        } catch (BlockException e) {
            if (e.kind() != Kind.CORRUPT) {
                throw e;
            }
            journal.reportDamage();
            return end;
        }
        return reached[0] < limit ? reached[0] : end;
    }

    /// Removes the work that exceeds one step, and returns where the step ends.
    private static long trim(List<Work> work, long offset, long end) {
        work.sort(Comparator.comparingLong(it -> it.piece.offset));
        long weight = 0;
        long limit = end;
        for (Work each : work) {
            if (weight >= STEP_PIECES && each.piece.offset > offset) {
                limit = Math.min(limit, each.piece.offset);
            }
            weight += each.weight;
        }
        long last = limit;
        work.removeIf(each -> each.piece.offset >= last);
        return limit;
    }

    /// Verifies the segments that are assigned to a range of offsets, and computes the checksums of some pieces.
    public Findings check(long offset, long end, List<Piece> pieces) throws BlockException {
        long bytes = 0;
        for (Link link : journal.chain().links()) {
            if (offset <= position(link) && position(link) < end) {
                journal.verify(link.number());
                bytes += link.segment().bytes();
            }
        }
        List<Long> checksums = new ArrayList<>();
        journal.addReader();
        try {
            ByteBuffer buffer = ByteBuffer.allocate(PIECE_BYTES);
            for (Piece piece : pieces) {
                checksums.add(journal.blocking(() -> checksum(piece, buffer)));
                bytes += Math.min(PIECE_BYTES, piece.length);
            }
        } finally {
            journal.removeReader();
        }
        // A deleted snapshot may have left a merge for which there was no space.
        device.compactor.request();
        List<Snapshot> all = device.list();
        return new Findings(
                bytes,
                all.stream().filter(Snapshot::isIntact).map(Snapshot::id).toList(),
                all.stream()
                        .filter(it -> it.durable() && it.damaged())
                        .map(Snapshot::id)
                        .toList(),
                checksums);
    }

    /// Returns the CRC-32C of a piece's clusters that are not zero, and of their offsets.
    private long checksum(Piece piece, ByteBuffer buffer) throws BlockException {
        CRC32C checksum = new CRC32C();
        try (BlockDevice view = open(piece)) {
            long end = piece.offset + piece.length;
            for (long at = piece.offset; at < end; ) {
                Extent extent =
                        end - at > PIECE_BYTES ? view.extents(at, end - at).getFirst() : null;
                if (extent != null && extent.kind() != Extent.Kind.DATA && extent.length() >= CLUSTER_BYTES) {
                    at += extent.length() / CLUSTER_BYTES * CLUSTER_BYTES;
                    continue;
                }
                view.read(at, buffer.clear().limit((int) Math.min(PIECE_BYTES, end - at)));
                for (int index = 0; index < buffer.limit(); index += CLUSTER_BYTES) {
                    ByteBuffer cluster = buffer.slice(index, Math.min(CLUSTER_BYTES, buffer.limit() - index));
                    if (!Zeroes.fill(cluster)) {
                        checksum.update(ByteBuffer.allocate(Long.BYTES).putLong(0, at + index));
                        checksum.update(cluster);
                    }
                }
                at += buffer.limit();
            }
            return checksum.getValue();
        } catch (BlockException e) {
            if (e.kind() == Kind.INVALID) {
                throw e;
            }
            return UNREADABLE;
        }
    }

    private BlockDevice open(Piece piece) throws BlockException {
        BlockDevice view = device.view(piece.snapshot);
        if (piece.offset < 0
                || piece.length <= 0
                || piece.length > view.size() - piece.offset
                || piece.offset % CLUSTER_BYTES != 0
                || (piece.length % CLUSTER_BYTES != 0 && piece.offset + piece.length != view.size())) {
            view.close();
            throw new BlockException(Kind.INVALID, "%s is not a range of whole clusters".formatted(piece));
        }
        return view;
    }

    /// Reads a piece of at most [#PATCH_BYTES_MAX].
    public ByteBuffer read(Piece piece) throws BlockException {
        try (BlockDevice view = open(piece)) {
            ByteBuffer data = ByteBuffer.allocate((int) Math.min(PATCH_BYTES_MAX, piece.length));
            view.read(piece.offset, data);
            return data.flip();
        }
    }

    /// Corrects a range of a snapshot durably, with a new segment that comes before the wrong data. The older snapshots
    /// that share the range are corrected with it.
    public void patch(String snapshot, long offset, ByteBuffer data) throws BlockException {
        open(new Piece(snapshot, offset, data.remaining())).close();
        // A repair is small, and must also work in a full pool.
        try (SegmentWriter writer = new SegmentWriter(journal, SpaceGuard.NONE)) {
            writer.save(offset, data);
            Segment patch = writer.finish().getFirst().segment();
            journal.exclusively(() -> {
                int first = device.find(journal.chain(), snapshot);
                Link old = journal.chain().links().get(first);
                writer.keep();
                journal.update(it -> it.replace(
                        first,
                        first + 1,
                        List.of(new Link(patch, old.boundary(), true), new Link(old.segment(), null, true))));
            });
        }
        device.compactor.request();
    }
}
