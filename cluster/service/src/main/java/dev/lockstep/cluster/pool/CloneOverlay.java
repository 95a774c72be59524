package dev.lockstep.cluster.pool;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.colo.node.ImageLayer;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.function.LongConsumer;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// Makes a replica's image the data file of an overlay on a snapshot, until [#fill] has copied the snapshot.
///
///     clone.map    the overlay's map
///     clone        an empty file, created after the map and deleted before it, which reveals a lost map
///
/// An instance belongs to one run of the replica. It is thread-safe, but [#attach], [#fill] and [#detach] must
/// not overlap.
public final class CloneOverlay implements ImageLayer, AutoCloseable {
    /// Limits each of the overlay's two bitmaps to 8 MiB, for volumes of up to 16 TiB.
    private static final long CLUSTERS_MAX = 1L << 26;

    /// What one step of [#fill] copies. Clients wait for it if they use that range.
    private static final long DATA_STEP_BYTES = 4 << 20;

    private static final long HOLE_STEP_BYTES = 1L << 30;

    /// @param gate leads to the overlay, and to the image once the overlay is detached
    private record Attachment(FileDevice map, BufferOverlay overlay, Gate gate) {}

    private final Pool.Replica replica;
    private final CloneSource source;
    private final UnaryOperator<BlockDevice> reserve;

    /// Null until the node starts.
    private volatile @Nullable Gate image;

    private volatile @Nullable Attachment attachment;
    private volatile long filledBytes;

    /// The first consecutive clusters that this pass of [#fill] has skipped, because the snapshot has lost them.
    private @Nullable Extent skipped;

    /// What the previous pass has skipped first. The first pass sets it at once, because it may take long.
    private volatile @Nullable Extent lost;

    /// Takes ownership of the snapshot. It does no I/O.
    ///
    /// @param reserve guards the overlay's writes. The node's own guard takes the snapshot's blocks for allocated
    public CloneOverlay(Pool.Replica replica, BlockDevice snapshot, UnaryOperator<BlockDevice> reserve) {
        this.replica = replica;
        this.reserve = reserve;
        source = new CloneSource(snapshot);
    }

    /// Whether a stopped replica still depends on a snapshot. It may block on the pool.
    public static boolean isAttached(Pool.Replica replica) throws IOException {
        try {
            Files.readAttributes(marker(replica), "size");
            return true;
        } catch (NoSuchFileException _) {
            return false;
        }
    }

    /// Whether the running replica still depends on the snapshot.
    public boolean isAttached() {
        return attachment != null;
    }

    private static Path marker(Pool.Replica replica) {
        return replica.image().resolveSibling("clone");
    }

    private Path mapFile() {
        return replica.image().resolveSibling("clone.map");
    }

    @Override
    public BlockDevice over(Gate disk) throws IOException {
        image = disk;
        if (onPool(() -> isAttached(replica))) {
            use(onPool(() -> FileDevice.open(FileOptions.of(mapFile()))));
        }
        return new Disk(disk);
    }

    /// Opens the overlay, and takes ownership of its map.
    private void use(FileDevice map) throws BlockException {
        try {
            setWritesUnmarked(true);
            DurableStore store =
                    DurableStore.open(new Gate(map), new Gate(reserve.apply(Objects.requireNonNull(image))));
            BufferOverlay overlay = BufferOverlay.open(
                    replica.image().toString(), Gate.readOnly(source), store, ByteBudget.unlimited());
            attachment = new Attachment(map, overlay, new Gate(overlay));
        } catch (BlockException e) {
            map.close();
            throw e;
        }
    }

    /// Makes a new replica, which no client has used, read as the snapshot. It is durable and idempotent.
    public void attach() throws IOException {
        if (isAttached()) {
            return;
        }
        Gate disk = image;
        if (disk == null) {
            throw new IOException("its replica is starting");
        }
        long size = disk.size();
        int clusterBytes = Math.clamp(
                Long.highestOneBit(2 * Math.ceilDiv(size, CLUSTERS_MAX) - 1),
                MapHeader.CLUSTER_BYTES_MIN,
                MapHeader.CLUSTER_BYTES_MAX);
        use(onPool(() -> {
            Files.deleteIfExists(mapFile());
            try (FileDevice map = FileDevice.create(FileOptions.of(mapFile()), 0)) {
                DurableStore.createMap(new Gate(map), MapHeader.create(size, clusterBytes, "", "", ""));
            }
            DirectorySync.parentOf(mapFile());
            DirectorySync.parentOf(Files.createFile(marker(replica)));
            return FileDevice.open(FileOptions.of(mapFile()));
        }));
    }

    /// Copies the next part of the snapshot that the image lacks, durably. Returns whether the image is complete.
    ///
    /// It skips what the snapshot has lost, and begins again there after the end, until that is overwritten.
    ///
    /// @param limit receives the size of the data that was copied, and may block
    /// @throws BlockException also at the end of a pass that has skipped something
    public boolean fill(LongConsumer limit) throws BlockException {
        BufferOverlay overlay = Objects.requireNonNull(attachment).overlay();
        long at = filledBytes;
        Extent held = overlay.nextHeld(at);
        if (held != null && held.offset() == at) {
            at = held.end();
        }
        if (at < overlay.size()) {
            long length = Math.min(overlay.size() - at, stepBytes(at));
            long before = source.readBytes();
            copy(overlay, at, at + length);
            limit.accept(source.readBytes() - before);
            at += length;
        }
        filledBytes = at;
        if (at < overlay.size()) {
            return false;
        }
        Extent first = skipped;
        skipped = null;
        lost = first;
        if (first != null) {
            filledBytes = first.offset();
            throw new BlockException(BlockException.Kind.IO, describe(first));
        }
        return true;
    }

    private void copy(BufferOverlay overlay, long from, long end) throws BlockException {
        try {
            overlay.preserve(from, end - from);
        } catch (BlockException e) {
            if (!BadBlock.isCauseOf(e)) {
                throw e;
            }
            int cluster = overlay.clusterBytes();
            long middle = (from / cluster + Math.ceilDiv(end, cluster)) / 2 * cluster;
            if (middle > from) {
                copy(overlay, from, middle);
                copy(overlay, middle, end);
            } else if (skipped == null || skipped.end() == from) {
                long start = skipped == null ? from : skipped.offset();
                skipped = Extent.of(start, end - start, Extent.Kind.DATA);
                Extent known = lost;
                if (known == null || (known.offset() == start && known.end() < end)) {
                    lost = skipped;
                }
            }
        }
    }

    private static String describe(Extent lost) {
        return "the snapshot has lost %d bytes at offset %d, whose reads fail; overwrite them in this volume, or delete it"
                .formatted(lost.length(), lost.offset());
    }

    private long stepBytes(long offset) throws BlockException {
        if (offset >= source.size()) {
            return HOLE_STEP_BYTES;
        }
        Extent next = ExtentLimit.first(source, offset, Math.min(source.size() - offset, HOLE_STEP_BYTES));
        return Math.max(DATA_STEP_BYTES, next.kind() == Extent.Kind.DATA ? 0 : next.length());
    }

    /// Ends the dependence on the snapshot, after [#fill] has returned true.
    public void detach() throws IOException {
        Attachment last = Objects.requireNonNull(attachment);
        last.gate().flush();
        boolean _ = onPool(() -> {
            Files.deleteIfExists(marker(replica));
            DirectorySync.parentOf(marker(replica));
            return Files.deleteIfExists(mapFile());
        });
        last.gate().drain();
        last.gate().replace(Objects.requireNonNull(image));
        last.gate().open();
        attachment = null;
        last.map().close();
        setWritesUnmarked(false);
    }

    /// The overlay fills the image below the write-intent bitmap, on which the image's checksums rely after a crash.
    private void setWritesUnmarked(boolean writesUnmarked) throws BlockException {
        if (Objects.requireNonNull(image).device() instanceof ChecksumDevice checksums) {
            checksums.setWritesUnmarked(writesUnmarked);
        }
    }

    /// Returns how much of the volume [#fill] has passed.
    public long filledBytes() {
        return filledBytes;
    }

    @Override
    public boolean isWaiting() {
        return source.isBusy();
    }

    /// Returns why the snapshot cannot be read; null if it can.
    public @Nullable String obstacle() {
        Extent known = lost;
        return source.obstacle() != null || known == null ? source.obstacle() : describe(known);
    }

    /// Fails all requests that need the snapshot, so that the replica can stop although that is unavailable.
    public void closeSnapshot() throws BlockException {
        source.close();
    }

    private <T> T onPool(Task.Work<T> call) throws IOException {
        try {
            return Task.onDisk(call).await();
        } catch (IOException e) {
            throw new IOException("cannot use the clone's map %s: %s".formatted(mapFile(), FileErrors.reason(e)), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("the use of %s was interrupted".formatted(mapFile()), e);
        }
    }

    /// Closes the snapshot and the map, after the replica has stopped.
    @Override
    public void close() throws BlockException {
        Attachment last = attachment;
        try (source) {
            if (last != null) {
                last.map().close();
            }
        }
    }

    /// The overlay while there is one, and otherwise the image.
    private final class Disk extends FilterDevice {
        Disk(Gate image) {
            super(image);
        }

        private BlockDevice current() {
            Attachment now = attachment;
            return now == null ? child : now.gate();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            current().read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
            current().write(offset, data, flags);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            current().zero(offset, length, flags);
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            current().discard(offset, length);
        }

        @Override
        public void flush() throws BlockException {
            current().flush();
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            return current().extents(offset, length);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            return current().readNow(offset, target);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer data) throws BlockException {
            return current().writeNow(offset, data);
        }
    }
}
