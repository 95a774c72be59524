package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.util.concurrent.locks.ReentrantLock;

/// The cluster allocator and the refcounts. Changes are made in memory and written by [Commit].
///
/// The refcount table is fully in memory, and refcount blocks are cached.
public final class Refcounts {
    /// The first bit of an offset that no table entry can hold.
    private static final int OFFSET_BITS = 56;

    private static final HostRange NOTHING = new HostRange(-1, 0);

    /// Guards: all fields below. Held while a block is read or reserved and while the file grows.
    private final ReentrantLock lock = new ReentrantLock();

    private final HostFile file;
    private final Geometry geometry;
    private final int perBlock;
    private final RefcountTable table;
    private final MetadataPlaces places;

    /// The file offset for the next compressed cluster, inside an allocated cluster, or 0.
    private long packedEnd;

    /// No free cluster is known below this index.
    private long firstFree;

    /// From here on the file has not been written since it grew, and reads as zeroes.
    private long neverUsed;

    /// The end of the clusters known to be in use, as a cluster index.
    private long usedEnd;

    /// Reads the refcount table.
    ///
    /// @param places records refcount blocks, and is checked before each allocation
    /// @param cachedBlocks the minimum number of cached blocks
    Refcounts(
            HostFile file,
            Geometry geometry,
            MetadataPlaces places,
            long tableOffset,
            int tableClusters,
            int cachedBlocks)
            throws BlockException {
        this.file = file;
        this.geometry = geometry;
        perBlock = geometry.refcountsPerBlock();
        this.places = places;
        table = new RefcountTable(file, geometry, places, tableOffset, tableClusters, cachedBlocks, lock);
        neverUsed = geometry.clusters(file.size());
        usedEnd = neverUsed;
    }

    /// Allocates up to `count` contiguous clusters.
    ///
    /// @throws BlockException with `NO_SPACE` if they cannot be allocated
    public Allocated allocate(long count) throws BlockException {
        lock.lock();
        try {
            file.before(Step.CLUSTER_ALLOC);
            HostRange run = freeRun(count);
            claim(run);
            boolean zero = run.cluster() >= neverUsed && !file.gate().growsWithStaleData();
            occupy(run);
            return new Allocated(run, zero);
        } finally {
            lock.unlock();
        }
    }

    /// Offers the next free cluster, unless that needs a wait or I/O, and returns whether `user` has mapped it.
    /// The lock is held meanwhile, so a commit that takes the mapping also takes the refcount.
    public boolean allocateNow(ClusterUser user) throws BlockException {
        if (!lock.tryLock()) {
            return false;
        }
        try {
            long next = firstFree;
            if (next >= geometry.cluster(file.size()) || !table.isFreeNow(next) || places.touches(next, 1)) {
                return false;
            }
            boolean zero = next >= neverUsed && !file.gate().growsWithStaleData();
            neverUsed = Math.max(neverUsed, next + 1);
            if (!user.mapNow(next << geometry.clusterBits(), zero)) {
                return false;
            }
            occupy(new HostRange(next, 1));
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Allocates exactly `count` contiguous clusters for a table.
    ///
    /// @throws BlockException with `NO_SPACE` if they cannot be allocated
    public HostRange allocateTable(long count) throws BlockException {
        lock.lock();
        try {
            file.before(Step.CLUSTER_ALLOC);
            HostRange found = findRun(count);
            claim(found);
            occupyRun(found, NOTHING);
            return found;
        } finally {
            lock.unlock();
        }
    }

    /// Allocates space for a compressed cluster, directly after the previous one if it fits there or
    /// can continue into the next cluster. Adds one reference to each cluster that it touches.
    ///
    /// @return the file offset
    /// @throws BlockException with `NO_SPACE` if there is no space
    public long allocateBytes(int bytes) throws BlockException {
        lock.lock();
        try {
            file.before(Step.CLUSTER_ALLOC_BYTES);
            long start = packedEnd;
            long left = -start & (geometry.clusterBytes() - 1);
            boolean shares = left > 0 && get(geometry.cluster(start)) < geometry.refcountMax();
            if (!shares || bytes > left) {
                HostRange fresh = freeRun(1);
                claim(fresh);
                occupy(fresh);
                shares &= fresh.cluster() == geometry.cluster(start) + 1;
                start = shares ? start : fresh.cluster() << geometry.clusterBits();
            }
            if (start + bytes > L2Entry.compressedLimit(geometry.clusterBits())) {
                throw file.full();
            }
            if (shares) {
                addOne(geometry.cluster(start), 1);
            }
            packedEnd = start + bytes;
            return start;
        } finally {
            lock.unlock();
        }
    }

    /// Counts the clusters of an entry from the mapping log. Their stored refcounts may include that entry, or
    /// references that are gone, so compressed data may leak.
    ///
    /// @param firstSafe no refcount block is placed before this cluster
    void adopt(HostRange range, boolean isCompressed, long firstSafe) throws BlockException {
        lock.lock();
        try {
            for (long cluster = range.cluster(); cluster < range.end(); cluster++) {
                makeBlock(table.blockNumber(cluster), new HostRange(0, firstSafe));
                claim(new HostRange(cluster, 1));
                table.set(cluster, isCompressed ? Math.min(table.get(cluster), geometry.refcountMax() - 1) + 1 : 1);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Removes one reference from each cluster. Clusters that become free must no longer be in use.
    public void release(HostRange range) throws BlockException {
        file.before(Step.CLUSTER_FREE);
        add(range, -1);
    }

    /// Adds to the refcounts of some clusters.
    ///
    /// @throws BlockException if a refcount would underflow or overflow; the preceding refcounts stay changed
    public void add(HostRange range, long change) throws BlockException {
        lock.lock();
        try {
            for (long cluster = range.cluster(); cluster < range.end(); cluster++) {
                addOne(cluster, change);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Whether a cluster has one reference, and will have no other: it is about to be free.
    boolean isLeaving(long cluster) throws BlockException {
        lock.lock();
        try {
            if (get(cluster) != 1) {
                return false;
            }
            closePacked(cluster);
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Returns a cluster's refcount.
    public long get(long cluster) throws BlockException {
        lock.lock();
        try {
            return table.get(cluster);
        } finally {
            lock.unlock();
        }
    }

    /// Whether at least the given number of clusters is in use.
    public boolean countsAtLeast(long clusters) throws BlockException {
        long left = clusters;
        for (int block = 0; left > 0 && (long) block * perBlock < usedEnd; block++) {
            lock.lock();
            try {
                left -= table.used(block);
            } finally {
                lock.unlock();
            }
        }
        return left <= 0;
    }

    /// Returns the file offset of the end of the clusters in use. The file may be truncated there.
    public long usedBytes() {
        lock.lock();
        try {
            return usedEnd << geometry.clusterBits();
        } finally {
            lock.unlock();
        }
    }

    /// Returns false only if `cluster` and all later ones are free. Called while the image is opened.
    public boolean mayCountFrom(long cluster) throws BlockException {
        return table.mayCountFrom(cluster);
    }

    /// Scans for the end of the clusters in use, and returns its file offset.
    long findEnd() throws BlockException {
        lock.lock();
        try {
            while (usedEnd > 0 && table.get(usedEnd - 1) == 0) {
                usedEnd--;
            }
            return usedEnd << geometry.clusterBits();
        } finally {
            lock.unlock();
        }
    }

    /// Records that the file was truncated to `bytes`, so that later growth reads as zeroes.
    void neverUsedFrom(long bytes) {
        lock.lock();
        try {
            neverUsed = geometry.clusters(bytes);
        } finally {
            lock.unlock();
        }
    }

    /// Whether the dirty metadata exceeds its memory limit.
    public boolean isFull() {
        return table.isFull();
    }

    /// Takes the changes made since the last call.
    RefcountChanges take() {
        lock.lock();
        try {
            return table.take();
        } finally {
            lock.unlock();
        }
    }

    /// Marks the taken changes as written.
    void written() {
        lock.lock();
        try {
            table.written();
        } finally {
            lock.unlock();
        }
    }

    /// Returns changes that could not be written, so that the next commit retries them.
    void putBack(RefcountChanges changes) {
        lock.lock();
        try {
            table.putBack(changes);
        } finally {
            lock.unlock();
        }
    }

    private void addOne(long cluster, long change) throws BlockException {
        long before = table.get(cluster);
        long after = before + change;
        if (after < 0 || !table.counts(cluster)) {
            throw file.corrupt("the cluster at 0x%x is in use and has a refcount of %d"
                    .formatted(cluster << geometry.clusterBits(), before));
        }
        if (after > geometry.refcountMax()) {
            throw new BlockException(
                    Kind.NO_SPACE,
                    "%s: the cluster at 0x%x has %d references already, more than refcounts of %d"
                                    .formatted(
                                            file.description(),
                                            cluster << geometry.clusterBits(),
                                            before,
                                            1 << geometry.refcountOrder())
                            + " bits can count");
        }
        table.set(cluster, after);
        if (after == 0) {
            firstFree = Math.min(firstFree, cluster);
            places.remove(cluster);
            closePacked(cluster);
        }
    }

    private void closePacked(long cluster) {
        packedEnd = cluster == geometry.cluster(packedEnd) ? 0 : packedEnd;
    }

    /// Returns up to `count` consecutive free clusters whose refcount block exists.
    private HostRange freeRun(long count) throws BlockException {
        while (true) {
            makeBlock(table.blockNumber(firstFree), NOTHING);
            long blockEnd = (firstFree / perBlock + 1) * perBlock;
            while (firstFree < blockEnd && table.get(firstFree) != 0) {
                firstFree++;
            }
            if (firstFree == blockEnd) {
                continue;
            }
            long end = firstFree + 1;
            while (end < blockEnd && end - firstFree < count && table.get(end) == 0) {
                end++;
            }
            return new HostRange(firstFree, end - firstFree);
        }
    }

    /// Checks that clusters can be used, makes the file long enough for them, and reserves their refcounts.
    private void claim(HostRange range) throws BlockException {
        if (places.touches(range.cluster(), range.count())) {
            throw file.corrupt("the cluster at 0x%x holds a table and has a refcount of 0"
                    .formatted(range.cluster() << geometry.clusterBits()));
        }
        if (range.end() > 1L << (OFFSET_BITS - geometry.clusterBits())) {
            throw file.full();
        }
        file.grow(range.end() << geometry.clusterBits());
        reserveBlocks(range);
    }

    /// Claims clusters that a later commit writes, and reserves their space.
    private void claimForCommit(HostRange range) throws BlockException {
        claim(range);
        neverUsed = Math.max(neverUsed, range.end());
        file.reserveUnused(range.cluster() << geometry.clusterBits(), range.count() << geometry.clusterBits());
    }

    /// Reserves the space of all refcount blocks. No request may be in flight.
    public void reserveAllBlocks() throws BlockException {
        reserveBlocks(new HostRange(0, Math.min(usedEnd, (long) table.length() * perBlock)));
    }

    /// Reads the existing refcount blocks of some clusters, and reserves their space.
    void reserveBlocks(HostRange range) throws BlockException {
        lock.lock();
        try {
            int last = table.blockNumber(range.end() - 1);
            for (int number = table.blockNumber(range.cluster()); number <= last; number++) {
                table.reserve(number);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Sets the refcounts of claimed clusters to one. Their refcount blocks must exist.
    private void occupy(HostRange range) throws BlockException {
        long end = range.end();
        for (long cluster = range.cluster(); cluster < end; cluster++) {
            table.set(cluster, 1);
        }
        if (range.cluster() <= firstFree) {
            firstFree = Math.max(firstFree, end);
        }
        neverUsed = Math.max(neverUsed, end);
        usedEnd = Math.max(usedEnd, end);
    }

    /// Returns the first run of `count` free clusters.
    private HostRange findRun(long count) throws BlockException {
        long first = firstFree;
        for (long cluster = first; cluster < first + count; cluster++) {
            if (table.get(cluster) != 0) {
                first = cluster + 1;
            }
        }
        return new HostRange(first, count);
    }

    /// Allocates a claimed run of clusters, creating any refcount blocks that it needs.
    ///
    /// @param reserved a range that an outer call is allocating, which must be avoided
    private void occupyRun(HostRange found, HostRange reserved) throws BlockException {
        long first = found.cluster();
        long start = reserved.count() == 0 ? first : reserved.cluster();
        HostRange both = new HostRange(start, found.end() - start);
        int last = table.blockNumber(found.end() - 1);
        for (int number = table.blockNumber(first); number <= last; number++) {
            makeBlock(number, both);
        }
        occupy(found);
    }

    /// Creates a refcount block if it is missing. The block covers its own cluster, unless its whole
    /// range is reserved; it is then placed after that range.
    ///
    /// @param reserved the range to avoid
    private void makeBlock(int number, HostRange reserved) throws BlockException {
        long own = (long) number * perBlock;
        if (table.counts(own)) {
            return;
        }
        file.before(Step.REFBLOCK_ALLOC);
        if (number >= table.length()) {
            growTable(number, reserved);
            if (table.counts(own)) {
                return;
            }
        }
        long place = own >= reserved.cluster() && own < reserved.end() ? reserved.end() : own;
        if (table.blockNumber(place) != number) {
            makeBlock(table.blockNumber(place), reserved);
            while (table.get(place) != 0) {
                place++;
                makeBlock(table.blockNumber(place), reserved);
            }
        }
        HostRange taken = new HostRange(place, 1);
        claimForCommit(taken);
        table.add(number, place);
        occupy(taken);
    }

    /// Moves the refcount table to a larger area.
    private void growTable(int number, HostRange reserved) throws BlockException {
        int perCluster = geometry.clusterBytes() / Long.BYTES;
        // Grow by 50 %, plus the blocks that the new table itself may need.
        long wanted = Math.max(number + 1L, table.length() + table.length() / 2L) + perCluster;
        wanted += Math.ceilDiv(wanted, perCluster) / perBlock + 2;
        long clusters = Math.ceilDiv(wanted, perCluster);
        if (clusters * geometry.clusterBytes() > Header.REFCOUNT_TABLE_BYTES_MAX) {
            clusters = Header.REFCOUNT_TABLE_BYTES_MAX / geometry.clusterBytes();
            if (number >= clusters * perCluster) {
                throw file.full();
            }
        }
        file.before(Step.REFTABLE_GROW);
        HostRange old = table.place();
        int entries = table.length();
        table.extend((int) (clusters * perCluster));
        long before = firstFree;
        firstFree = Math.max(firstFree, reserved.end());
        boolean done = false;
        try {
            HostRange moved = findRun(clusters);
            claimForCommit(moved);
            occupyRun(moved, reserved);
            table.moveTo(moved.cluster(), old);
            done = true;
        } finally {
            firstFree = Math.min(before, firstFree);
            if (!done) {
                table.shrink(entries);
            }
        }
    }

    /// Evicts clean blocks.
    void dropUnused() {
        lock.lock();
        try {
            table.dropUnused();
        } finally {
            lock.unlock();
        }
    }
}
