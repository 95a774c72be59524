package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import java.nio.ByteBuffer;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// All metadata of an open image. A request [#enter]s, looks up, reads or writes, changes mappings,
/// and leaves; a flush is a [#commit].
public final class Tables {
    private final HostFile file;
    private final @Nullable HostFile dataFile;
    private final Geometry geometry;
    private final ImageHeader header;
    private final Refcounts refcounts;
    private final Mappings mappings;
    private final MetadataPlaces places = new MetadataPlaces();
    private final Epochs epochs = new Epochs();
    private final FreeSpace space;
    private final Commit commit;

    /// Changes only while no request is in flight.
    private long bytesKept;

    /// The cache and refcount settings of an open image.
    ///
    /// @param l2CacheBytes the size of the L2 cache
    /// @param l2SliceBytes the size of an L2 slice
    /// @param refcountCacheBytes the size of the refcount cache
    /// @param lazyRefcounts whether refcounts are written only at close, under the dirty bit
    /// @param discarded the reasons for which freed clusters are discarded in the file
    public record Settings(
            long l2CacheBytes,
            int l2SliceBytes,
            long refcountCacheBytes,
            boolean lazyRefcounts,
            Set<Freed> discarded) {}

    /// Loads the tables of an image whose header has been validated.
    ///
    /// @param l1 the L1 table: the active one, or that of a snapshot
    /// @param dataFile the external data file, or null
    public Tables(HostFile file, Header header, long[] l1, @Nullable HostFile dataFile, Settings settings)
            throws BlockException {
        this.file = file;
        this.dataFile = dataFile;
        geometry = header.geometry();
        bytesKept = file.size();
        this.header = new ImageHeader(file, header, settings.lazyRefcounts());
        refcounts = new Refcounts(
                file, geometry, places, header.refcountTableOffset(), header.refcountTableClusters(), (int)
                        (settings.refcountCacheBytes() >>> header.clusterBits()));
        space = new FreeSpace(file, geometry, refcounts, epochs, settings.discarded());
        mappings = new Mappings(
                file,
                geometry,
                places,
                new TableSpace(file, this.header, refcounts),
                space,
                header.has(Feature.EXTERNAL_DATA),
                l1,
                settings.l2CacheBytes(),
                settings.l2SliceBytes());
        commit = new Commit(geometry, file, this.header, refcounts, mappings, places, dataFile, space);
        guard();
    }

    /// The file of the image.
    public HostFile file() {
        return file;
    }

    /// The external data file, if there is one.
    public @Nullable HostFile dataFile() {
        return dataFile;
    }

    /// Returns the image's cluster and table geometry.
    public Geometry geometry() {
        return geometry;
    }

    /// The header.
    public ImageHeader header() {
        return header;
    }

    /// Returns the mappings of guest clusters.
    public Mappings mappings() {
        return mappings;
    }

    /// Returns the refcounts of host clusters.
    public Refcounts refcounts() {
        return refcounts;
    }

    /// Registers a request, which must leave the returned epoch.
    public Epochs.Epoch enter() {
        return epochs.enter();
    }

    /// Prepares for a request that changes the image, and commits if too much is dirty. Called before
    /// [#enter].
    ///
    /// @throws BlockException if corruption was detected; the image is then marked corrupt and no
    ///     longer written
    public void beforeChange() throws BlockException {
        requireUndamaged();
        file.log().prepare();
        commitIfFull();
    }

    private void commitIfFull() throws BlockException {
        if (mappings.isFull() || refcounts.isFull()) {
            commit();
        }
    }

    /// Whether a write to a mapping that has been looked up can complete without a commit.
    public boolean canWriteNow() {
        return file.damage() == null && !file.log().isBehind();
    }

    /// Whether a mapping can change without the work of [#beforeChange].
    public boolean canChangeNow() {
        return !mappings.isFull() && !refcounts.isFull() && file.log().hasRoom();
    }

    private void requireUndamaged() throws BlockException {
        String damage = file.damage();
        if (damage != null) {
            if (header.current().version() >= 3) {
                header.mark(Feature.CORRUPT, true);
            }
            throw file.corrupt(damage);
        }
    }

    /// A request that may allocate or unmap clusters. It can be repeated after a failure.
    public interface Request {
        /// Executes the request.
        void run() throws BlockException;
    }

    /// Runs a request in an epoch. Unmapped clusters become reusable only by a commit, so this commits when many of
    /// them wait, and when the request finds no space. The request is then repeated.
    public void change(Request request) throws BlockException {
        while (true) {
            long freed = space.freedClusters();
            try {
                runInEpoch(request);
                break;
            } catch (BlockException e) {
                if (e.kind() != BlockException.Kind.NO_SPACE || reclaim() == freed) {
                    throw e;
                }
            }
        }
        if (space.isCommitDue() || file.log().isBehind()) {
            commit();
        }
    }

    private void runInEpoch(Request request) throws BlockException {
        Epochs.Epoch epoch = enter();
        try {
            request.run();
        } finally {
            epoch.leave();
        }
    }

    /// Frees the unmapped clusters, and returns how many have been freed since the image was opened.
    private long reclaim() throws BlockException {
        if (space.hasUnmapped()) {
            commit();
            if (space.hasRetired() && space.awaitRetired()) {
                commit();
            }
        }
        return space.freedClusters();
    }

    /// Evicts cache entries that were not used since the last call.
    public void dropUnused() {
        mappings.dropUnused();
        refcounts.dropUnused();
    }

    /// Returns when all earlier changes and data writes are durable. Concurrent callers share one
    /// commit.
    public void commit() throws BlockException {
        commit.run();
    }

    /// Allocates consecutive clusters that no mapping references. A crash before the next commit frees
    /// them again.
    ///
    /// @return their file offset
    public long allocate(long clusters) throws BlockException {
        header.beforeChanges();
        return refcounts.allocateTable(clusters).cluster() << geometry.clusterBits();
    }

    /// Writes a buffer to clusters from [#allocate], which are free again if that fails.
    ///
    /// @return their file offset
    public long store(ByteBuffer bytes) throws BlockException {
        long clusters = geometry.clusters(bytes.remaining());
        long offset = allocate(clusters);
        try {
            file.write(offset, bytes);
        } catch (BlockException e) {
            refcounts.release(new HostRange(geometry.cluster(offset), clusters));
            throw e;
        }
        return offset;
    }

    /// Removes one reference from each cluster. The references must be durably gone, and no request
    /// that could have used them may be in flight.
    public void free(HostRange range, Freed why) throws BlockException {
        space.free(range, why);
    }

    /// Durably drops the L2 tables from an L1 index on, with at most one sync, and frees their clusters. The next
    /// commit writes the refcounts. No request may be in flight, and the tables before the index must be committed.
    public void dropFrom(int index) throws BlockException {
        boolean isStored = mayBeStoredFrom(index);
        long end = header.current().l1Entries() * geometry.l2Coverage();
        // Unmapping is not logged, so a kill leaves the tables of the last commit and not a part of the later ones.
        file.log().clear();
        for (long at = index * geometry.l2Coverage(); at < end; at = mappings.unmap(at, end, Freed.CUT)) {
            requireUndamaged();
            if (isStored) {
                commitIfFull();
            }
        }
        commit.dropFrom(index);
    }

    /// Whether the file may have an L2 table from an L1 index on, now or after a power cut. If not, [#dropFrom] neither
    /// writes nor syncs.
    public boolean mayBeStoredFrom(int index) {
        return commit.mayBeStoredFrom(index);
    }

    /// Writes all metadata, including lazy refcounts, and clears the dirty bit. No request may be in
    /// flight.
    public void settle() throws BlockException {
        commitAll();
        header.mark(Feature.DIRTY, false);
    }

    /// Up to three commits are needed: one moves a table, the next frees its old position, and the last
    /// writes that refcount.
    private void commitAll() throws BlockException {
        commit();
        if (!commit.isSettled()) {
            commit();
            commit();
        }
        commit.finish();
    }

    /// Updates the overlap checks after the header's tables have moved.
    public void guard() {
        places.fixed(header.tables());
        mappings.guardTables();
    }

    /// Truncates unused space at the end of the file, if its size can change. No request may be in
    /// flight.
    public void cut() throws BlockException {
        commitAll();
        long end = refcounts.findEnd();
        if (file.size() > end && file.cut(end)) {
            refcounts.neverUsedFrom(end);
            bytesKept = end;
        }
    }

    /// Writes all metadata and truncates unused space. No request may be in flight.
    public void close() throws BlockException {
        try {
            if (file.log().exists()) {
                commit();
            }
        } finally {
            file.log().close();
        }
        commitAll();
        long end = Math.max(bytesKept, refcounts.usedBytes());
        if (file.size() > end) {
            boolean _ = file.cut(end);
        }
    }
}
