package dev.lockstep.colo.node;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.colo.protocol.LinkProtocol.Piece;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.image.ReplicatedDisk;
import java.io.Closeable;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds the [DiskContent] of a node's unproven disks, and compares disks with a peer's. It writes nothing.
/// Thread-safe.
///
/// Proving that a block device is blank can take hours, so that check continues in the background after the start.
final class UnprovenDisks implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.pair");
    private static final long START_WAIT_SECONDS = 2;
    private static final int PIECE_BYTES = 4 << 20;
    private static final byte[] OF_ZEROES = BlockChecksums.compute(ByteBuffer.allocate(BLOCK_BYTES));

    private final PairNodes nodes;
    private final List<PairNodes.Part> unproven;
    private final CompletableFuture<DiskContent> checked;
    private volatile boolean isCancelled;

    /// What a range of a peer's disk holds.
    private enum Finding {
        ZEROES,
        SAME_DATA,
        OTHER_DATA
    }

    /// Starts the check.
    ///
    /// @param isHosted whether the node is a replica of a cluster, which creates its disks itself
    UnprovenDisks(PairNodes nodes, StateFile stateFile, boolean isHosted) {
        this.nodes = nodes;
        // An image that was modified or grown, and looks blank, has probably been created again in place.
        unproven = nodes.parts().stream()
                .filter(_ -> !isHosted)
                .filter(it -> stateFile.isForeign(it.disk())
                        || (stateFile.isTouched(it.disk()) && BlankCheck.isBlank(it.edge(), /* needsProof= */ false)))
                .toList();
        checked = unproven.isEmpty()
                ? CompletableFuture.completedFuture(DiskContent.OWN)
                : CompletableFuture.supplyAsync(this::check, Thread.ofVirtual().name("colo-blank-check")::start);
    }

    private DiskContent check() {
        BlankCheck check = new BlankCheck(false, "--force to `lockstep colo resync`", new BlankCheck.Observer() {
            @Override
            public void beforeRead() throws IOException {
                if (isCancelled) {
                    throw new InterruptedIOException("the check was cancelled");
                }
            }
        });
        try {
            for (PairNodes.Part part : unproven) {
                Gate image = image(part);
                if (!nodes.isOverlay(part) || ReplicatedDisk.hasOwnData(image)) {
                    check.requireZeroes(image, part.disk().image(), 0, image.size());
                }
            }
            return DiskContent.BLANK;
        } catch (IOException | RuntimeException e) {
            LOG.debug("{}: not blank: {}", nodes.pair(), e.getMessage());
            return DiskContent.DATA;
        }
    }

    /// Returns all of an image, which may be larger than its disk.
    private static Gate image(PairNodes.Part part) {
        return new Gate(part.edge().device());
    }

    /// Waits briefly for the check, and returns its result so far.
    DiskContent contentAtStart() {
        return checked.copy()
                .completeOnTimeout(DiskContent.CHECKING, START_WAIT_SECONDS, TimeUnit.SECONDS)
                .join();
    }

    /// Passes the result of the check to a listener when it has ended.
    void whenChecked(Consumer<DiskContent> listener) {
        var _ = checked.thenAccept(listener);
    }

    /// Returns the names of the disks that were unproven at the start.
    Set<String> names() {
        return unproven.stream().map(it -> it.disk().name()).collect(Collectors.toSet());
    }

    /// Returns the checksums of an image from its first data in a range on.
    Piece readPiece(String disk, long from, long end) throws IOException {
        Gate image = image(nodes.part(disk));
        long limit = Math.min(end, image.size());
        long data = from < limit ? ExtentLimit.firstData(image, from) : limit;
        if (data >= limit) {
            return new Piece(end, 0, new byte[0]);
        }
        long offset = Math.max(from, data / BLOCK_BYTES * BLOCK_BYTES);
        int length = (int) Math.min(PIECE_BYTES, limit - offset);
        return new Piece(offset, length, checksums(image, offset, length));
    }

    private static byte[] checksums(Gate disk, long offset, int length) throws IOException {
        ByteBuffer data = ByteBuffer.allocate(length);
        disk.read(offset, data.duplicate());
        return BlockChecksums.compute(data);
    }

    /// Returns whether a disk has every block of the peer's that is not zero. The rest of a larger drive counts unless
    /// that drive begins with a copy. It blocks until the first difference.
    boolean hasAllDataOf(String disk, LinkProtocol.PieceReader peer) throws IOException, InterruptedException {
        long size = nodes.part(disk).edge().size();
        Finding within = compare(disk, peer, 0, size);
        return within == Finding.SAME_DATA
                || (within == Finding.ZEROES && compare(disk, peer, size, Long.MAX_VALUE) == Finding.ZEROES);
    }

    private Finding compare(String disk, LinkProtocol.PieceReader peer, long from, long end)
            throws IOException, InterruptedException {
        Gate local = nodes.part(disk).edge();
        Finding finding = Finding.ZEROES;
        for (long at = from; at < end; ) {
            Piece piece = peer.read(disk, at, end);
            at = piece.offset() + piece.length();
            byte[] theirs = piece.checksums();
            byte[] ours = piece.length() > 0 && at <= local.size()
                    ? checksums(local, piece.offset(), piece.length())
                    : new byte[theirs.length];
            for (int index = 0; index < theirs.length; index += OF_ZEROES.length) {
                int next = index + OF_ZEROES.length;
                if (Arrays.equals(theirs, index, next, OF_ZEROES, 0, OF_ZEROES.length)) {
                    continue;
                }
                if (!Arrays.equals(theirs, index, next, ours, index, next)) {
                    return Finding.OTHER_DATA;
                }
                finding = Finding.SAME_DATA;
            }
        }
        return finding;
    }

    /// Ends the check at its next read, when nothing depends on its result any more.
    void cancel() {
        isCancelled = true;
    }

    /// Ends the check, and waits for its last read.
    @Override
    public void close() {
        cancel();
        DiskContent _ = checked.join();
    }
}
