package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Located;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.TableFlushes;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/// A copy-on-write overlay: it holds some clusters in a store and reads the others from its backing
/// device. Thread-safe; the package description explains the locks.
public final class BufferOverlay implements BlockDevice, Layer, Located {
    /// The largest cluster of a volatile overlay.
    public static final int CLUSTER_BYTES_MAX = 2 << 20;

    /// The most extents that one call returns.
    private static final int EXTENTS_MAX = 1024;

    private final String name;
    private final long size;
    private final int clusterBytes;
    private final int clusterBits;
    private final Backing backing;
    private final ClusterStore place;
    private final Gate store;
    private final ClusterCopier copier;
    private final ByteBudget budget;
    private final ClusterBitmap held;
    private final RangeLock locks;
    private final Flusher flusher;
    private final AtomicBoolean closed = new AtomicBoolean();
    private volatile boolean flushesAtClose;

    private volatile @Nullable Arrival arrival;

    /// A listener for clusters that enter the store.
    public interface Arrival {
        /// Called before the range counts as held, while it is locked exclusively. May block.
        void of(long offset, long length);
    }

    private BufferOverlay(String name, @Nullable Gate backing, ClusterStore place, ByteBudget budget) {
        this.name = name;
        this.size = place.size();
        this.clusterBytes = place.clusterBytes();
        this.clusterBits = Integer.numberOfTrailingZeros(clusterBytes);
        this.backing = new Backing(backing);
        this.place = place;
        this.store = place.data();
        this.copier = new ClusterCopier(this.backing, store, clusterBytes);
        this.budget = budget;
        this.held = place.held();
        this.locks = new RangeLock(clusterBytes);
        this.flusher = Flusher.retrying(() -> {
            TableFlushes.run(() -> place.sync(backing));
            return null;
        });
        budget.charge(heldBytes());
    }

    /// Creates an empty volatile overlay.
    ///
    /// @param name used in messages, for example `hidden buffer of vm1`
    /// @param backing read where no cluster is held; never written
    /// @param store holds the clusters; its contents are ignored. It must be at least as large as
    ///     `backing`, beyond whose end the overlay reads zeroes. Closing the overlay closes it
    /// @param clusterBytes a power of two, at most 2 MiB
    /// @param budget charged for held clusters
    public BufferOverlay(String name, Gate backing, BlockDevice store, int clusterBytes, ByteBudget budget) {
        if (Integer.bitCount(clusterBytes) != 1 || clusterBytes > CLUSTER_BYTES_MAX) {
            throw new IllegalArgumentException("clusters of %d bytes".formatted(clusterBytes));
        }
        if (store.size() < backing.size()) {
            throw new IllegalArgumentException(
                    "%s: a store of %d bytes for a disk of %d".formatted(name, store.size(), backing.size()));
        }
        this(name, backing, new VolatileStore(store, clusterBytes), budget);
    }

    /// Opens an overlay on a durable store.
    ///
    /// @param backing read where no cluster is held; never written. Beyond its end, or if it is null,
    ///     the overlay reads zeroes
    /// @param budget charged for held clusters
    public static BufferOverlay open(String name, @Nullable Gate backing, DurableStore store, ByteBudget budget) {
        return new BufferOverlay(name, backing, store, budget);
    }

    @Override
    public String description() {
        return name;
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        Capabilities below = store.capabilities();
        return new Capabilities(
                place.readOnly(),
                place instanceof DurableStore ? Support.EMULATED : below.fua(),
                Support.NATIVE,
                below.discard(),
                1,
                false,
                clusterBytes,
                below.sharedFlush());
    }

    /// Returns the cluster size in bytes.
    @Override
    public int clusterBytes() {
        return clusterBytes;
    }

    /// Sets the listener for clusters that are stored from now on.
    public void setListener(Arrival listener) {
        arrival = listener;
    }

    /// Returns the number of bytes stored, in whole clusters.
    public long heldBytes() {
        return held.count() << clusterBits;
    }

    /// Whether every byte of the range is held.
    public boolean holds(long offset, long length) {
        return held.allSet(cluster(offset), clusterAfter(offset + length));
    }

    /// The first run of bytes held at or after `offset`, or null if there is none.
    public @Nullable Extent nextHeld(long offset) {
        long first = offset >= size ? held.size() : held.nextSet(cluster(offset));
        if (first == held.size()) {
            return null;
        }
        long start = Math.max(offset, first << clusterBits);
        long end = Math.min(size, held.nextClear(first) << clusterBits);
        return end > start ? Extent.of(start, end - start, Extent.Kind.DATA) : nextHeld(end);
    }

    /// Whether every byte of the range is preserved, see [#preserve].
    public boolean preserved(long offset, long length) {
        return place.kept().allSet(cluster(offset), clusterAfter(offset + length));
    }

    /// Copies the clusters of a range that are not held from the backing device, durably if the store
    /// is durable. Afterwards the backing device may be changed there without affecting any read of the
    /// overlay, even one in flight or after a power failure. Concurrent callers share a sync.
    ///
    /// @throws BlockException if a cluster cannot be copied, or the budget is exhausted
    public void preserve(long offset, long length) throws BlockException {
        if (preserved(offset, length)) {
            return;
        }
        long start = clusterStart(offset);
        long end = clusterEnd(offset + length);
        try (var _ = locks.exclusive(start, end - start)) {
            copyUpMissing(start, end);
        }
        if (place instanceof DurableStore) {
            flusher.flush();
            place.kept().set(cluster(start), clusterAfter(end));
        }
    }

    private void copyUpMissing(long start, long end) throws BlockException {
        long charge = charge("copy", start, end);
        try {
            for (long at = start; at < end; ) {
                long missing = endOfRun(at, end, true);
                at = endOfRun(missing, end, false);
                if (missing < at) {
                    at = copier.copySome(missing, at);
                    charge -= hold(missing, at);
                }
            }
        } finally {
            budget.release(charge);
        }
    }

    /// Drops the clusters that lie wholly in a range, so that the backing device shows there. The
    /// caller has written their current data to it. Only the map in memory changes; a flush makes that
    /// durable, and [#trim] or [#close] frees the space.
    public void drop(long offset, long length) {
        long end = offset + length;
        long first = clusterAfter(offset);
        long after = end == size ? held.size() : cluster(end);
        if (first < after) {
            budget.release(place.drop(first, after) << clusterBits);
        }
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        if (holds(offset, target.remaining())) {
            store.read(offset, target);
            return;
        }
        int limit = target.limit();
        long end = offset + target.remaining();
        try (var _ = locks.shared(offset, target.remaining())) {
            for (long at = offset; at < end; ) {
                boolean here = held.get(cluster(at));
                long runEnd = endOfRun(at, end, here);
                target.limit(target.position() + (int) (runEnd - at));
                if (here) {
                    store.read(at, target);
                } else {
                    backing.read(at, target);
                }
                at = runEnd;
            }
        } finally {
            target.limit(limit);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change("write", offset, source.remaining(), () -> store.write(offset, source, flags));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change("zero", offset, length, () -> store.zero(offset, length, flags));
    }

    /// Discards only held clusters. Elsewhere a hole would show the backing device, not zeroes.
    @Override
    public void discard(long offset, long length) throws BlockException {
        long end = offset + length;
        for (Extent run = nextHeld(offset); run != null && run.offset() < end; ) {
            store.discard(run.offset(), Math.min(end, run.end()) - run.offset());
            run = run.end() < end ? nextHeld(run.end()) : null;
        }
    }

    /// Flushes the data and the map. A volatile overlay still does not survive a restart. Concurrent
    /// flushes share a sync.
    @Override
    public void flush() throws BlockException {
        flusher.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> found = new ArrayList<>();
        long end = offset + length;
        try (var _ = locks.shared(offset, length)) {
            for (long at = offset; at < end && found.size() < ExtentLimit.of(EXTENTS_MAX); ) {
                boolean here = held.get(cluster(at));
                long runEnd = endOfRun(at, end, here);
                if (runEnd > at) {
                    found.addAll(here ? heldExtents(at, runEnd) : backing.extents(at, runEnd - at));
                    at = found.getLast().end();
                }
            }
        }
        return found;
    }

    /// A held cluster has the same offset in the data file as on the disk.
    @Override
    public Place locate(long offset, long length) {
        boolean here = held.get(cluster(offset));
        return new Place(endOfRun(offset, offset + length, here) - offset, here ? offset : -1, "data-file");
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        if (holds(offset, length)) {
            return store.readNow(offset, target);
        }
        try (RangeLock.Hold hold = locks.tryShared(offset, length)) {
            return hold != null
                    && held.noneSet(cluster(offset), clusterAfter(offset + length))
                    && backing.readNow(offset, target);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (holds(offset, length)) {
            return !place.needsSync() && store.writeNow(offset, source);
        }
        long end = offset + length;
        if (clusterStart(offset) != offset || clusterEnd(end) != end || arrival != null) {
            return false;
        }
        try (RangeLock.Hold hold = locks.tryExclusive(offset, length)) {
            long charge = hold == null ? 0 : missingBytes(offset, end);
            if (hold == null || !place.isReserved(cluster(offset), clusterAfter(end)) || !budget.reserve(charge)) {
                return false;
            }
            boolean done = false;
            try {
                done = store.writeNow(offset, source);
            } finally {
                finishCharge(offset, end, charge, done);
            }
            return done;
        }
    }

    @Override
    public void changeBacking(@Nullable String file, @Nullable String format) throws BlockException {
        place.nameBacking(file == null ? "" : StoredNames.of(file), format == null ? "" : format);
    }

    /// Durably drops all clusters at once, then frees their space.
    @Override
    public void makeEmpty() throws BlockException {
        long bytes = heldBytes();
        place.empty();
        budget.release(bytes);
        trim();
    }

    /// Frees the store's space for clusters that are not held. No request may be in flight.
    public void trim() throws BlockException {
        for (long at = 0; at < size; ) {
            long run = endOfRun(at, size, false);
            if (run > at) {
                store.discard(at, run - at);
            }
            at = endOfRun(run, size, true);
        }
    }

    /// Makes [#close] store the map, as the other image formats store their tables. Returns this overlay.
    public BufferOverlay flushingAtClose() {
        flushesAtClose = !capabilities().readOnly();
        return this;
    }

    /// Releases the budget and a volatile store. A durable store's files keep their contents.
    @Override
    public void close() throws BlockException {
        if (!closed.getAndSet(true)) {
            try {
                if (flushesAtClose) {
                    flush();
                }
            } finally {
                budget.release(heldBytes());
                place.closeLog();
                place.close();
            }
        }
    }

    private List<Extent> heldExtents(long start, long end) throws BlockException {
        return store.extents(start, end - start).stream()
                .map(e -> new Extent(e.offset(), e.length(), e.kind(), 1))
                .toList();
    }

    private void change(String operation, long offset, long length, IoAction<BlockException> change)
            throws BlockException {
        if (holds(offset, length)) {
            change.run();
        } else {
            changeMissing(operation, offset, length, change);
        }
        if (place.needsSync()) {
            flush();
        }
    }

    private void changeMissing(String operation, long offset, long length, IoAction<BlockException> change)
            throws BlockException {
        long start = clusterStart(offset);
        long end = clusterEnd(offset + length);
        try (var _ = locks.exclusive(start, end - start)) {
            long charge = charge(operation, start, end);
            boolean done = false;
            try {
                fillEdges(start, offset, offset + length, end);
                change.run();
                done = true;
            } finally {
                finishCharge(start, end, charge, done);
            }
        }
    }

    /// Copies up the parts of the first and last cluster outside `[from, to)`, unless they are held.
    private void fillEdges(long start, long from, long to, long end) throws BlockException {
        if (start < from && !held.get(cluster(start))) {
            copier.copy(start, from);
        }
        if (to < end && !held.get(cluster(to))) {
            copier.copy(to, end);
        }
    }

    /// Reserves budget and map space for the clusters of an exclusively locked range that are not held.
    private long charge(String operation, long start, long end) throws BlockException {
        place.reserve(cluster(start), clusterAfter(end));
        long charge = missingBytes(start, end);
        if (!budget.reserve(charge)) {
            throw budget.exhausted(this, operation, start, end - start);
        }
        return charge;
    }

    /// Marks the range as held if `done`, and releases the unused part of the reservation.
    private void finishCharge(long start, long end, long charge, boolean done) {
        budget.release(charge - (done ? hold(start, end) : 0));
    }

    /// Marks a locked range as held, and returns how many of its bytes were not held before.
    private long hold(long start, long end) {
        Arrival listener = arrival;
        for (long at = start; listener != null && at < end; ) {
            long missing = endOfRun(at, end, true);
            at = endOfRun(missing, end, false);
            if (missing < at) {
                listener.of(missing, at - missing);
            }
        }
        return place.hold(cluster(start), clusterAfter(end)) << clusterBits;
    }

    private long missingBytes(long start, long end) {
        long missing = 0;
        long after = clusterAfter(end);
        for (long at = cluster(start); at < after; ) {
            long first = Math.min(after, held.nextClear(at));
            at = Math.min(after, held.nextSet(first));
            missing += at - first;
        }
        return missing << clusterBits;
    }

    /// Returns the end of the run of held (if `here`) or missing clusters that starts at `at`; at most
    /// `end`.
    private long endOfRun(long at, long end, boolean here) {
        if (at == end) {
            return end;
        }
        long cluster = cluster(at);
        long after = here ? held.nextClear(cluster) : held.nextSet(cluster);
        return after == cluster ? at : Math.min(end, after << clusterBits);
    }

    private long cluster(long offset) {
        return offset >> clusterBits;
    }

    private long clusterAfter(long end) {
        return (end + clusterBytes - 1) >> clusterBits;
    }

    private long clusterStart(long offset) {
        return cluster(offset) << clusterBits;
    }

    /// The end of the cluster before `end`, or of the device if that comes first.
    private long clusterEnd(long end) {
        return Math.min(size, clusterAfter(end) << clusterBits);
    }
}
