package dev.lockstep.block.qcow2;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Located;
import dev.lockstep.block.Placing;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.Bitmapped;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.bitmaps.ImageBitmaps;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.layout.BitmapEntry;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.block.qcow2.snapshot.Snapshots;
import dev.lockstep.block.qcow2.table.Epochs.Epoch;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;

/// An open qcow2 image. The package description explains the locking.
///
/// A flush makes data and metadata durable. Closing also writes the metadata, so that a closed image
/// has no leaks, but it is durable only after a flush.
public final class Qcow2Device implements BlockDevice, Resizable, CompressedTarget, Located, Placing, Layer, Bitmapped {
    /// A long zero or discard request locks this many clusters at a time: about 128 L2 slices of 4 KiB.
    private static final long STEP_CLUSTERS = 1 << 16;

    /// Requests of this size are efficient even if clusters are larger.
    private static final int PREFERRED_BYTES_MAX = 64 << 10;

    private final String description;
    final Tables tables;
    private final Image image;
    private final Geometry geometry;
    private final long stepBytes;
    private final ClusterWriter writer;
    private final InlineWriter inlineWriter;
    private final ClusterEraser eraser;
    private final CompressedWriter compressor;
    private final ClusterPlacer placer;
    private final ExtentFinder finder;
    private final RangeLock clusters;
    private final Capabilities capabilities;
    private final AtomicBoolean closed = new AtomicBoolean();
    private final CacheCleaner cleaner = new CacheCleaner();
    private final ImageBitmaps bitmaps;
    private final boolean isSnapshot;
    private volatile long size;

    private Qcow2Device(Image image, Header header, boolean readOnly, boolean isSnapshot) throws BlockException {
        this.isSnapshot = isSnapshot;
        this.image = image;
        size = header.size();
        tables = image.tables();
        bitmaps = ImageBitmaps.of(tables.file(), header, !readOnly);
        geometry = tables.geometry();
        stepBytes = STEP_CLUSTERS << geometry.clusterBits();
        description = "qcow2 image in " + tables.file().description();
        writer = new ClusterWriter(image);
        clusters = new RangeLock(geometry.clusterBytes());
        inlineWriter = new InlineWriter(image, clusters);
        eraser = new ClusterEraser(image);
        compressor = new CompressedWriter(image, clusters);
        placer = new ClusterPlacer(image, clusters);
        finder = new ExtentFinder(image);
        capabilities = new Capabilities(
                readOnly,
                Support.EMULATED,
                Support.NATIVE,
                Support.NATIVE,
                image.isEncrypted() ? SECTOR_BYTES : 1,
                false,
                Math.max(4096, Math.min(PREFERRED_BYTES_MAX, geometry.clusterBytes())),
                true);
    }

    /// Opens an image.
    ///
    /// @param file the image's file, which grows with the image
    /// @param backing the backing image, or null
    /// @param dataFile the external data file, if the image has one
    /// @throws BlockException with a message that names the image and the cause
    public static Qcow2Device open(
            Gate file, @Nullable Gate backing, @Nullable Gate dataFile, Qcow2Options options, boolean readOnly)
            throws BlockException {
        Tables tables = ImageLog.load(HostFile.ofImage(file), dataFile, options, readOnly);
        Header header = tables.header().current();
        Qcow2Device device =
                new Qcow2Device(Parts.image(tables, new Backing(backing), options), header, readOnly, false);
        if (!readOnly) {
            TruncationCheck.run(device, tables, options);
            tables.header().update(h -> h.with(h.features().withoutUnknownAutoclear()));
        }
        device.cleaner.start(tables, options.cacheCleanInterval(), device.description);
        return device;
    }

    /// Opens an internal snapshot read-only. As in QEMU, it has the image's current size, unless its own is larger.
    ///
    /// @throws BlockException as [#open]
    public static Qcow2Device openSnapshot(
            Gate file, @Nullable Gate backing, @Nullable Gate dataFile, Qcow2Options options, SnapshotEntry snapshot)
            throws BlockException {
        HostFile host = HostFile.ofImage(file);
        Header header = Parts.header(host);
        long bytes = snapshot.diskBytes().orElse(0);
        header = bytes > header.size() ? header.withSize(bytes).withBitmaps(null) : header;
        Tables tables = Parts.tables(host, header, Parts.snapshotL1(host, header, snapshot), dataFile, options);
        return new Qcow2Device(Parts.image(tables, new Backing(backing), options), header, true, true);
    }

    /// Whether the device shows an internal snapshot instead of the image's current data.
    public boolean isSnapshot() {
        return isSnapshot;
    }

    /// Reads and validates the header of an image.
    ///
    /// @throws BlockException with a message that names the invalid field
    public static Header header(Gate file) throws BlockException {
        return Parts.header(HostFile.ofImage(file));
    }

    /// Returns the current header, without I/O.
    public Header header() {
        return tables.header().current();
    }

    @Override
    public DirtyBitmaps bitmaps() throws BlockException {
        return bitmaps.live();
    }

    /// Returns the bitmap directory as it is currently stored.
    public List<BitmapEntry> bitmapDirectory() throws BlockException {
        return bitmaps.directory();
    }

    @Override
    public void storeBitmaps() throws BlockException {
        if (!capabilities.readOnly()) {
            bitmaps.store(tables);
        }
    }

    @Override
    public boolean encrypts() {
        return image.isEncrypted();
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return capabilities;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        Epoch epoch = tables.enter();
        try {
            image.read(offset, target);
        } finally {
            epoch.leave();
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        Epoch epoch = tables.enter();
        try {
            return image.readNow(offset, target);
        } finally {
            epoch.leave();
        }
    }

    @Override
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        Epoch epoch = tables.enter();
        try {
            return image.readsAsZeroNow(offset, length);
        } finally {
            epoch.leave();
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int start = source.position();
        int end = source.limit();
        change(offset, end - start, () -> writeInEpoch(offset, source.limit(end).position(start)));
    }

    /// Writes in place without a lock as far as possible. From the first cluster that needs allocation,
    /// the rest of the range is locked.
    private void writeInEpoch(long offset, ByteBuffer source) throws BlockException {
        int end = source.limit();
        while (source.hasRemaining()
                && tables.mappings().lookup(offset, source.remaining()) instanceof Mapping.Data at
                && at.writable()) {
            source.limit(source.position() + (int) at.length());
            tables.file().before(Step.WRITE_AIO);
            image.data().write(at.host(), source);
            source.limit(end);
            offset += at.length();
        }
        if (source.hasRemaining()) {
            try (Hold _ = clusters.exclusive(offset, source.remaining())) {
                writer.write(offset, source);
            }
        }
    }

    /// Neither an external data file nor an encrypted image has compressed clusters.
    @Override
    public int compressedUnit() {
        return image.dataElsewhere() || image.isEncrypted() ? 0 : geometry.clusterBytes();
    }

    @Override
    public Compressed compress(long offset, ByteBuffer source) throws BlockException {
        return compressor.compress(offset, source, this);
    }

    @Override
    public boolean placesOnWrite() {
        return !image.dataElsewhere();
    }

    @Override
    public boolean place(long offset, long length) throws BlockException {
        return placer.place(offset, length);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (!bitmaps.isReady()) {
            return false;
        }
        Epoch epoch = tables.enter();
        try {
            return inlineWriter.write(offset, source);
        } finally {
            bitmaps.mark(offset, length);
            epoch.leave();
        }
    }

    /// Called before the disk's contents change, and before the request enters an epoch.
    void beforeChange() throws BlockException {
        bitmaps.beforeWrite();
        tables.beforeChange();
    }

    /// Runs a request that changes a range, and marks the range in the dirty bitmaps even if it fails.
    void change(long offset, long length, Tables.Request request) throws BlockException {
        beforeChange();
        try {
            tables.change(request);
        } finally {
            bitmaps.mark(offset, length);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        eraser.checkZero(offset, length);
        erase(offset, offset + length, (at, step) -> eraser.zero(at, step, at + step == size, flags, writer));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        long end = offset + length == size ? size : geometry.clusterStart(offset + length);
        erase(geometry.clusterEnd(offset), end, eraser::discard);
    }

    /// Erases a part of a range whose clusters are held exclusively.
    private interface Eraser {
        void erase(long offset, long length) throws BlockException;
    }

    private void erase(long offset, long end, Eraser part) throws BlockException {
        for (long at = offset; at < end; ) {
            long step = Math.min(end, geometry.clusterStart(at) + stepBytes) - at;
            long start = at;
            change(start, step, () -> {
                try (Hold _ = clusters.exclusive(start, step)) {
                    part.erase(start, step);
                }
            });
            at += step;
        }
    }

    @Override
    public void flush() throws BlockException {
        if (!capabilities.readOnly()) {
            tables.commit();
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        Epoch epoch = tables.enter();
        try {
            return finder.find(offset, length);
        } finally {
            epoch.leave();
        }
    }

    @Override
    public Place locate(long offset, long length) throws BlockException {
        Epoch epoch = tables.enter();
        try {
            return finder.locate(offset, length);
        } finally {
            epoch.leave();
        }
    }

    @Override
    public boolean growsByResize() {
        return true;
    }

    @Override
    public long remeasure() {
        return size;
    }

    /// The new part of the disk reads as zeroes, even if the backing file has data there.
    @Override
    public void resize(long bytes) throws BlockException {
        Resizer resizer = new Resizer(image);
        resizer.check(bytes);
        long before = size;
        try {
            bitmaps.checkSize(bytes);
            bitmaps.follow(tables, () -> resize(resizer, bytes));
        } finally {
            size = tables.header().current().size();
        }
        if (bytes < before) {
            tables.cut();
        }
    }

    /// Preallocates the disk from `from` to its end. That range must read as zeroes.
    public void preallocate(long from, Preallocation how) throws BlockException {
        new Preallocator(this, image).run(from, how);
    }

    /// Changes the image's version or features. No request may be in flight.
    public void amend(Amendment changes) throws BlockException {
        new Amender(this, image, Snapshots.of(tables).list()).run(changes);
    }

    private void resize(Resizer resizer, long bytes) throws BlockException {
        long before = size;
        resizer.drop(Math.min(bytes, before));
        if (bytes > before) {
            resizer.makeRoom(before, bytes);
            size = bytes;
            long below = image.backing().bytes();
            long end = Math.min(bytes, Math.max(geometry.clusterEnd(before), below));
            if (below > before || !image.isHole(before, end)) {
                new Gate(this).zero(before, end - before, WriteFlag.NONE);
            }
            long mapped = Math.min(bytes, geometry.l1Entries(before) * geometry.l2Coverage());
            if (image.rawData() && mapped > before) {
                boolean _ = place(before, mapped - before);
            }
        }
        resizer.publish(bytes);
    }

    @Override
    public void changeBacking(@Nullable String file, @Nullable String format) throws BlockException {
        String name = StoredNames.ofNullable(file);
        if (name != null && name.getBytes(StandardCharsets.UTF_8).length > Header.BACKING_FILE_BYTES_MAX) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "%s: the backing file name is longer than 1023 bytes; use a shorter path".formatted(description()));
        }
        tables.commit();
        tables.header().update(header -> header.withBacking(name, format));
        tables.file().sync();
    }

    /// Durably stores a header extension that is not part of the format. Requests may be in flight.
    public void storeExtension(UnknownExtension extension) throws BlockException {
        tables.header().update(header -> header.withExtension(extension));
        tables.file().sync();
    }

    @Override
    public int clusterBytes() {
        return geometry.clusterBytes();
    }

    @Override
    public void makeEmpty() throws BlockException {
        tables.dropFrom(0);
    }

    @Override
    public boolean emptiesInMemory() {
        return !tables.mayBeStoredFrom(0);
    }

    /// Returns the internal snapshots. Does no I/O if the header lists none.
    public List<SnapshotEntry> snapshots() throws BlockException {
        return header().snapshotCount() == 0 ? List.of() : Snapshots.of(tables).list();
    }

    /// Creates an internal snapshot. No request may be in flight.
    public SnapshotEntry createSnapshot(String name, Instant now) throws BlockException {
        // VM state that was restored with another snapshot does not belong to this one.
        new Resizer(image).drop(size);
        return Snapshots.of(tables).create(name, now);
    }

    /// Reverts the disk's contents and size to a snapshot, found by ID or else by name. No request may
    /// be in flight.
    public SnapshotEntry applySnapshot(String idOrName) throws BlockException {
        beforeChange();
        Snapshots table = Snapshots.of(tables);
        SnapshotEntry applied = table.find(idOrName);
        if (applied.diskBytes().orElse(size) == size) {
            table.apply(applied);
        } else {
            bitmaps.checkSize(applied.diskBytes().orElse(size));
            bitmaps.follow(tables, () -> table.apply(applied));
            size = tables.header().current().size();
        }
        bitmaps.mark(0, size);
        return applied;
    }

    /// Deletes the first internal snapshot with this name. No request may be in flight.
    public SnapshotEntry deleteSnapshot(String name) throws BlockException {
        return Snapshots.of(tables).delete(name);
    }

    /// Deletes one of [#snapshots]. No request is in flight.
    public SnapshotEntry deleteSnapshot(SnapshotEntry entry) throws BlockException {
        return Snapshots.of(tables).delete(entry);
    }

    @Override
    public void close() throws BlockException {
        if (!closed.compareAndSet(false, true)) {
            return;
        }
        cleaner.stop();
        bitmaps.close();
        if (capabilities.readOnly()) {
            return;
        }
        try {
            storeBitmaps();
        } finally {
            tables.close();
        }
    }

    @Override
    public String toString() {
        return description;
    }
}
