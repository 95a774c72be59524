package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static java.nio.file.StandardOpenOption.TRUNCATE_EXISTING;
import static java.nio.file.StandardOpenOption.WRITE;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Standing;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Saves the regions in which a former primary may have unreplicated writes, before a resync overwrites
/// them.
///
/// Each disk gets a sparse raw image of these regions, and a list of their ranges. The list appears
/// only when the image is complete.
public final class DivergedWrites {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final int PIECE_BYTES = 64 << 10;

    private final Path directory;
    private final PairNodes nodes;

    /// Rejects a request that the primary repeats after a time-out while the first is still being
    /// handled.
    private final Semaphore keeping = new Semaphore(1);

    public DivergedWrites(Path directory, PairNodes nodes) throws IOException {
        this.directory = SideFiles.createDirectories(directory, nodes.mostPrivateFile());
        this.nodes = nodes;
    }

    /// Returns when the regions are on stable storage. The disks must not be written to meanwhile.
    public void keep(DurableRecord record, Diverged diverged) throws IOException {
        BitSet regions = (BitSet) diverged.regions().clone();
        if (diverged.isOfUnfinishedResync(record.identity())) {
            regions.set(0, Math.toIntExact(Math.ceilDiv(nodes.disk().size(), WriteIntentFile.REGION_BYTES)));
        }
        boolean stoppedTogether = !record.open() && record.standing() == Standing.PAIRED;
        if (stoppedTogether || regions.isEmpty()) {
            return;
        }
        if (!keeping.tryAcquire()) {
            throw new IOException(
                    "the secondary is still saving its diverged writes to %s; try again later".formatted(directory));
        }
        try {
            for (PairNodes.Part part : nodes.parts()) {
                String disk =
                        part.disk().name().isEmpty() ? "" : "-" + part.disk().name();
                keep(
                        part,
                        regions,
                        "%s%s-%s-%d"
                                .formatted(nodes.pair(), disk, record.identity().generation(), record.epoch()));
            }
        } catch (IOException e) {
            throw new IOException(
                    "the secondary cannot save its diverged writes to %s: %s; fix that, or start it without --keep-diverged"
                            .formatted(directory, FileErrors.reason(e)),
                    e);
        } finally {
            keeping.release();
        }
    }

    private void keep(PairNodes.Part part, BitSet regions, String name) throws IOException {
        Path list = directory.resolve(name + ".ranges");
        if (Files.exists(list)) {
            return;
        }
        Path image = directory.resolve(name + ".raw");
        long size = part.edge().size();
        StringBuilder ranges = new StringBuilder();
        Path model = part.disk().file();
        try (FileChannel file = FileChannel.open(SideFiles.createIfMissing(image, model), TRUNCATE_EXISTING, WRITE)) {
            file.write(ByteBuffer.allocate(1), size - 1);
            for (int at = regions.nextSetBit(0); at >= 0; at = regions.nextSetBit(regions.nextClearBit(at))) {
                long from = Math.max(0, (long) at * WriteIntentFile.REGION_BYTES - part.offset());
                long end =
                        Math.min(size, (long) regions.nextClearBit(at) * WriteIntentFile.REGION_BYTES - part.offset());
                if (from < end) {
                    copyData(part, from, end, file);
                    ranges.append(from).append(' ').append(end - from).append('\n');
                }
            }
            file.force(true);
        }
        AtomicFile.replace(list, it -> Files.writeString(SideFiles.createIfMissing(it, model), ranges));
        LOG.warn("saved this node's diverged writes to {}; {} lists their ranges", image, list);
    }

    private static void copyData(PairNodes.Part part, long from, long end, FileChannel file) throws IOException {
        for (long at = from; at < end; ) {
            for (Extent extent : part.edge().extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA) {
                    copy(part, extent.offset(), extent.end(), file);
                }
                at = extent.end();
            }
        }
    }

    /// Reads into a buffer from index 0. A bad sector must not prevent the resync that repairs it, so its block is
    /// saved as zeroes. The read fails if no block is readable.
    private static void read(PairNodes.Part part, long offset, ByteBuffer piece) throws BlockException {
        try {
            part.edge().read(offset, piece.duplicate());
        } catch (BlockException e) {
            boolean hasData = piece.limit() <= BLOCK_BYTES;
            for (int at = 0; at < piece.limit(); at += BLOCK_BYTES) {
                hasData |= readBlock(part, offset + at, piece.slice(at, Math.min(BLOCK_BYTES, piece.limit() - at)));
            }
            if (!hasData || e.kind() != BlockException.Kind.IO) {
                throw e;
            }
        }
    }

    private static boolean readBlock(PairNodes.Part part, long offset, ByteBuffer block) {
        try {
            PageCache.bypassing(() -> part.edge().read(offset, block.duplicate()));
            return true;
        } catch (BlockException e) {
            LOG.warn("the diverged writes are saved without the block at offset {}: {}", offset, e.getMessage());
            Zeroes.put(block);
            return false;
        }
    }

    private static void copy(PairNodes.Part part, long from, long end, FileChannel file) throws IOException {
        ByteBuffer piece = ByteBuffer.allocate(PIECE_BYTES);
        for (long at = from; at < end; at += PIECE_BYTES) {
            piece.clear().limit((int) Math.min(PIECE_BYTES, end - at));
            read(part, at, piece);
            boolean zeroes = Zeroes.fill(piece);
            while (!zeroes && piece.hasRemaining()) {
                file.write(piece, at + piece.position());
            }
        }
    }
}
