package dev.lockstep.block.qcow2.bitmaps;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.bitmap.BitmapKeeper;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.BitmapEntry;
import dev.lockstep.block.qcow2.layout.BitmapsExtension;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;

/// Loads and stores the persistent bitmaps of an open image.
///
/// The methods that store bitmaps require that no write is in flight.
public final class ImageBitmaps implements BitmapKeeper {
    /// Even an empty bitmap needs about 1/2000 of its size in memory.
    private static final long ALL_BITMAPS_BYTES_MAX = 1L << 40;

    /// The bytes that the objects of an empty bitmap take.
    private static final long BITMAP_OVERHEAD = 512;

    /// The type of the header extension that holds the largest [DirtyBitmap#shrunkFrom]. QEMU preserves it.
    private static final int SHRINK_EXTENSION = 0x4c535348;

    private final HostFile file;
    private final Header header;
    private final DirtyBitmaps bitmaps;

    /// Guards: loading the directory.
    private final ReentrantLock reading = new ReentrantLock();

    private volatile boolean loaded;

    /// The directory as it is stored in the file.
    private volatile Directory directory = Directory.NONE;

    /// A second directory that the header may point to, after a failed replacement.
    private Directory uncertain = Directory.NONE;

    private ImageBitmaps(HostFile file, Header header) {
        this.file = file;
        this.header = header;
        bitmaps = new DirtyBitmaps(file.description(), header.size(), header.clusterBytes(), this);
    }

    /// Returns the bitmaps of an image. For a read-only image, the directory is loaded on demand.
    ///
    /// @param file the image's file
    /// @param writable whether the disk is writable, so that bitmaps must record writes
    /// @throws BlockException if the directory is invalid
    public static ImageBitmaps of(HostFile file, Header header, boolean writable) throws BlockException {
        ImageBitmaps all = new ImageBitmaps(file, header);
        if (writable) {
            all.read(true);
        }
        return all;
    }

    private void read(boolean writable) throws BlockException {
        loaded = true;
        BitmapsExtension extension = header.bitmaps();
        if (extension == null) {
            return;
        }
        long expected = extension.directoryBytes() + extension.count() * BITMAP_OVERHEAD;
        HeapSpace.requireForTable(expected, "bitmaps", file.description());
        ByteBuffer bytes = ByteBuffer.allocate((int) extension.directoryBytes());
        file.read(extension.directoryOffset(), bytes);
        directory = new Directory(
                extension.directoryOffset(), BitmapEntry.parseDirectory(bytes.flip(), header, file.description()));
        long bits = directory.entries().stream()
                .filter(ImageBitmaps::isConsistent)
                .mapToLong(entry -> DirtyBitmap.count(header.size(), entry.granularityBits()))
                .sum();
        require(
                bits / Byte.SIZE <= ALL_BITMAPS_BYTES_MAX,
                Kind.UNSUPPORTED,
                "its bitmaps add up to more than 1 TiB; remove some with `qemu-img bitmap --remove`");
        List<DirtyBitmap> kept = new ArrayList<>();
        for (BitmapEntry entry : directory.entries()) {
            kept.add(DirtyBitmap.kept(
                    entry.name(),
                    entry.granularityBits(),
                    header.size(),
                    entry.auto(),
                    isConsistent(entry),
                    StoredBits.of(file, entry, header.clusterBytes(), header.size())));
        }
        long shrunkFrom = shrunkFrom(header);
        kept.forEach(bitmap -> bitmap.rememberShrink(shrunkFrom));
        bitmaps.load(kept, writable);
    }

    private static long shrunkFrom(Header header) {
        return header.unknownExtensions().stream()
                .filter(it -> it.type() == SHRINK_EXTENSION && it.data().remaining() >= Long.BYTES)
                .mapToLong(it -> it.data().getLong())
                .max()
                .orElse(0);
    }

    private static boolean isConsistent(BitmapEntry entry) {
        return !entry.inUse()
                && (entry.extraDataCompatible() || !entry.extraData().hasRemaining());
    }

    /// Returns the in-memory bitmaps.
    ///
    /// @throws BlockException if the directory is invalid
    public DirtyBitmaps live() throws BlockException {
        reading.lock();
        try {
            if (!loaded) {
                read(false);
            }
            return bitmaps;
        } finally {
            reading.unlock();
        }
    }

    /// Returns the directory as it is currently stored.
    ///
    /// @throws BlockException if the directory is invalid
    public List<BitmapEntry> directory() throws BlockException {
        DirtyBitmaps _ = live();
        return directory.entries();
    }

    /// Prevents loading after the image is closed.
    public void close() {
        loaded = true;
    }

    /// Marks a range that was or may have been written.
    public void mark(long offset, long length) {
        bitmaps.mark(offset, length);
    }

    @Override
    public void checkAddition(int granularityBits, int kept) throws BlockException {
        require(
                header.version() >= 3,
                Kind.UNSUPPORTED,
                "version 2 images cannot store bitmaps; upgrade with `img amend -o compat=1.1`");
        require(
                kept < BitmapsExtension.COUNT_MAX,
                Kind.UNSUPPORTED,
                "the limit of %d bitmaps is reached; remove one first".formatted(BitmapsExtension.COUNT_MAX));
        require(
                fits(bitmaps.size(), granularityBits),
                Kind.INVALID,
                "a bitmap with a granularity of %d bytes would exceed 512 MiB; use a larger granularity"
                        .formatted(1L << granularityBits));
    }

    /// Fails if a stored bitmap would exceed the format's limit on a disk of `diskBytes`.
    public void checkSize(long diskBytes) throws BlockException {
        for (DirtyBitmap bitmap : bitmaps.all()) {
            require(
                    diskBytes <= bitmaps.size() || !bitmap.isPersistent() || fits(diskBytes, bitmap.granularityBits()),
                    Kind.INVALID,
                    "cannot grow the disk: bitmap '%s' would exceed 512 MiB; remove it first".formatted(bitmap.name()));
        }
    }

    private boolean fits(long diskBytes, int granularityBits) {
        return DirtyBitmap.count(diskBytes, granularityBits) / Byte.SIZE
                <= BitmapEntry.BITMAP_BYTES_MAX - header.clusterBytes();
    }

    @Override
    public void begin() throws BlockException {
        Set<Long> disabled = new HashSet<>();
        for (DirtyBitmap bitmap : bitmaps.all()) {
            if (!bitmap.isEnabled() && bitmap.stored() instanceof StoredBits stored) {
                disabled.add(stored.entry().tableOffset());
            }
        }
        flagInUse(entry -> !entry.auto() && disabled.contains(entry.tableOffset()));
    }

    /// See [DirtyBitmaps#isReady].
    public boolean isReady() {
        return bitmaps.isReady();
    }

    /// Must be called before a write to the disk.
    public void beforeWrite() throws BlockException {
        bitmaps.beforeWrite();
    }

    /// Durably flags the bitmaps that do not match `but` as in use.
    private void flagInUse(Predicate<BitmapEntry> but) throws BlockException {
        directory = directory.inUse(but).replacing(directory, file);
        uncertain = uncertain.inUse(_ -> false).replacing(uncertain, file);
    }

    /// Resizes the bitmaps together with the disk. All are first flagged as in use, because after a
    /// crash their tables might not match the disk size. Nothing is recorded during the resize.
    ///
    /// @throws BlockException also if a bitmap is inconsistent, as in QEMU
    public void follow(Tables tables, IoAction<BlockException> resizing) throws BlockException {
        for (DirtyBitmap bitmap : bitmaps.all()) {
            ClusterBitmap _ = bitmap.bits();
        }
        flagInUse(_ -> false);
        try {
            resizing.run();
        } finally {
            bitmaps.resize(tables.header().current().size());
        }
        store(tables);
    }

    /// Durably stores all marks and edits, and clears the in-use flags.
    public void store(Tables tables) throws BlockException {
        List<DirtyBitmap> kept =
                bitmaps.all().stream().filter(DirtyBitmap::isPersistent).toList();
        long shrunkFrom = kept.stream().mapToLong(DirtyBitmap::shrunkFrom).max().orElse(0);
        if (shrunkFrom > shrunkFrom(tables.header().current())) {
            ByteBuffer data = ByteBuffer.allocate(Long.BYTES).putLong(0, shrunkFrom);
            tables.header().update(h -> h.withExtension(new UnknownExtension(SHRINK_EXTENSION, data)));
            file.sync();
        }
        storeMarks(tables, kept);
        boolean edited = uncertain.offset() != 0
                || kept.size() != directory.entries().size()
                || kept.stream().anyMatch(bitmap -> bitmap.stored() == null);
        if (edited) {
            replaceDirectory(tables, kept);
        } else {
            // The flags are updated in place, so a partially saved bitmap is marked as in use.
            Directory flagged = new Directory(directory.offset(), entries(kept, Map.of()));
            directory = flagged.replacing(directory, file);
        }
        bitmaps.stored();
    }

    /// Merges new marks into the stored bits.
    private void storeMarks(Tables tables, List<DirtyBitmap> kept) throws BlockException {
        record Pending(StoredBits bits, ByteBuffer table) {}
        List<Pending> pending = new ArrayList<>();
        Map<Long, BitmapEntry> current = directory.byTable();
        for (DirtyBitmap bitmap : kept) {
            if (bitmap.isConsistent()
                    && bitmap.stored() instanceof StoredBits stored
                    && storedEntry(current, stored).inUse()
                    && bitmap.marked().count() > 0) {
                pending.add(new Pending(stored, stored.merge(bitmap.marked(), tables)));
            }
        }
        if (!pending.isEmpty()) {
            tables.commit();
            for (Pending each : pending) {
                each.bits().writeTable(each.table());
            }
            file.sync();
        }
    }

    private void replaceDirectory(Tables tables, List<DirtyBitmap> kept) throws BlockException {
        Map<DirtyBitmap, StoredBits> created = new LinkedHashMap<>();
        Directory next = Directory.NONE;
        try {
            for (DirtyBitmap bitmap : kept) {
                if (bitmap.stored() == null) {
                    created.put(bitmap, StoredBits.create(tables, newEntry(bitmap), bitmap.marked()));
                }
            }
            if (!kept.isEmpty()) {
                List<BitmapEntry> entries = entries(kept, created);
                next = new Directory(tables.store(BitmapEntry.encodeDirectory(entries)), entries);
            }
        } catch (BlockException e) {
            for (StoredBits unused : created.values()) {
                StoredBits.free(tables, unused.entry());
            }
            throw e;
        }
        tables.commit();
        // Until this is durable, a crash may leave either version.
        uncertain = next;
        BitmapsExtension extension = next.extension();
        tables.header().update(h -> h.withBitmaps(extension));
        file.sync();
        Directory before = directory;
        directory = next;
        uncertain = Directory.NONE;
        created.forEach(DirtyBitmap::storedAs);
        free(tables, before);
    }

    /// Frees what the current directory no longer references.
    private void free(Tables tables, Directory before) throws BlockException {
        Map<Long, BitmapEntry> current = directory.byTable();
        for (BitmapEntry gone : before.entries()) {
            if (!current.containsKey(gone.tableOffset())) {
                StoredBits.free(tables, gone);
            }
        }
        if (before.offset() != 0) {
            StoredBits.free(tables, before.offset(), before.encoded().remaining());
        }
    }

    private static BitmapEntry newEntry(DirtyBitmap bitmap) {
        return new BitmapEntry(
                bitmap.name(),
                0,
                1,
                !bitmap.isConsistent(),
                bitmap.isEnabled(),
                false,
                bitmap.granularityBits(),
                ByteBuffer.allocate(0));
    }

    /// Returns the directory entries for the stored bitmaps. An inconsistent bitmap keeps its entry.
    ///
    /// @param created the newly stored bitmaps
    private List<BitmapEntry> entries(List<DirtyBitmap> kept, Map<DirtyBitmap, StoredBits> created) {
        List<BitmapEntry> entries = new ArrayList<>();
        Map<Long, BitmapEntry> current = directory.byTable();
        for (DirtyBitmap bitmap : kept) {
            StoredBits fresh = created.get(bitmap);
            if (fresh != null) {
                entries.add(fresh.entry());
            } else if (bitmap.stored() instanceof StoredBits stored) {
                entries.add(
                        bitmap.isConsistent()
                                ? stored.entry().withFlags(false, bitmap.isEnabled())
                                : storedEntry(current, stored));
            }
        }
        return entries;
    }

    /// Returns the current directory entry for stored bits.
    private static BitmapEntry storedEntry(Map<Long, BitmapEntry> current, StoredBits stored) {
        return current.getOrDefault(stored.entry().tableOffset(), stored.entry());
    }

    private void require(boolean possible, Kind kind, String reason) throws BlockException {
        if (!possible) {
            throw new BlockException(kind, "%s: %s".formatted(file.description(), reason));
        }
    }
}
