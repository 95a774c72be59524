package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.bitmap.DirtyBitmap.Marks;
import dev.lockstep.block.bitmap.DirtyBitmap.State;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The dirty bitmaps of an open disk. Edits require that no request is in flight, and stay in memory until the
/// bitmaps are stored.
public final class DirtyBitmaps {
    /// A bitmap cannot be added or enabled if all enabled ones, fully set, would take more bytes than
    /// this. An image that already has more is opened, and its bitmaps are limited by [MarkBudget].
    public static final long RECORDING_BYTES_MAX = 1L << 30;

    /// QEMU's default for a disk without clusters.
    private static final int GRANULARITY_DEFAULT = 64 << 10;

    private static final int NAME_BYTES_MAX = 1023;

    private final String disk;
    private final long defaultGranularity;
    private final @Nullable BitmapKeeper keeper;
    private volatile long size;
    private final Map<String, Listed> byName = new ConcurrentHashMap<>();

    /// Guards `recording`, and setting `marked`. Never held during I/O.
    private final ReentrantLock lock = new ReentrantLock();

    /// The number of bitmaps that have ever been listed.
    private long listed;

    private int persistentCount;

    /// The enabled bitmaps.
    private final Set<DirtyBitmap> recording = new LinkedHashSet<>();

    /// What `recording` would take if all bits were set.
    private long recordingBytes;

    /// A copy of `recording` for the write path; null from an edit until the next write, unless it is empty.
    private volatile DirtyBitmap @Nullable [] marked = {};

    /// Null unless the recording bitmaps could exceed [#RECORDING_BYTES_MAX].
    private volatile @Nullable MarkBudget budget;

    /// Serializes the call of [BitmapKeeper#begin].
    private final ReentrantLock beginning = new ReentrantLock();

    /// Whether a write may proceed without [#beforeWrite].
    private volatile boolean ready;

    /// Whether the disk was written since the bitmaps were stored.
    private volatile boolean begun;

    /// Whether a persistent bitmap was edited since they were stored.
    private volatile boolean edited;

    /// @param place orders the bitmaps by age
    private record Listed(long place, DirtyBitmap bitmap) {}

    /// Creates an empty set.
    ///
    /// @param disk the disk's name, for messages
    /// @param size the disk's size in bytes
    /// @param clusterBytes the default granularity, which is clamped to 4 KiB to 64 KiB
    /// @param keeper stores persistent bitmaps; null if they are not supported
    public DirtyBitmaps(String disk, long size, long clusterBytes, @Nullable BitmapKeeper keeper) {
        this.disk = disk;
        this.size = size;
        this.keeper = keeper;
        defaultGranularity = Math.clamp(clusterBytes, 4096, GRANULARITY_DEFAULT);
    }

    /// Creates an empty set that does not support persistent bitmaps.
    public DirtyBitmaps(String disk, long size) {
        this(disk, size, GRANULARITY_DEFAULT, null);
    }

    /// Adds bitmaps that were found in storage.
    ///
    /// @param writable unused
    public void load(List<DirtyBitmap> kept, boolean writable) throws BlockException {
        put(kept);
        stored();
    }

    /// All bitmaps, oldest first.
    public List<DirtyBitmap> all() {
        return byName.values().stream()
                .sorted(Comparator.comparingLong(Listed::place))
                .map(Listed::bitmap)
                .toList();
    }

    /// The bitmap of this name, or null.
    public @Nullable DirtyBitmap find(String name) {
        Listed found = byName.get(name);
        return found == null ? null : found.bitmap();
    }

    /// The bitmap of this name.
    ///
    /// @throws BlockException if there is none
    public DirtyBitmap existing(String name) throws BlockException {
        DirtyBitmap found = find(name);
        require(found != null, "there is no bitmap '%s'".formatted(name));
        return Objects.requireNonNull(found);
    }

    /// Marks a range that has been or may be written.
    public void mark(long offset, long length) {
        if (length > 0) {
            DirtyBitmap[] known = marked;
            DirtyBitmap[] enabled = known == null ? copyRecording() : known;
            MarkBudget limit = budget;
            if (limit != null) {
                limit.reserve(enabled);
            }
            for (DirtyBitmap bitmap : enabled) {
                bitmap.mark(offset, length);
            }
        }
    }

    private DirtyBitmap[] copyRecording() {
        lock.lock();
        try {
            DirtyBitmap[] copy = recording.toArray(DirtyBitmap[]::new);
            marked = copy;
            return copy;
        } finally {
            lock.unlock();
        }
    }

    /// Whether writes have to be marked.
    public boolean isRecording() {
        DirtyBitmap[] known = marked;
        return known == null || known.length > 0;
    }

    /// Whether a write may proceed without calling [#beforeWrite].
    public boolean isReady() {
        return ready;
    }

    /// Marks the enabled bitmaps as in use in storage. No write may reach the disk before this returns.
    public void beforeWrite() throws BlockException {
        if (ready) {
            return;
        }
        beginning.lock();
        try {
            if (!ready && keeper != null) {
                keeper.begin();
                begun = true;
            }
            ready = true;
        } finally {
            beginning.unlock();
        }
    }

    /// Calls [DirtyBitmap#thaw] on one of the bitmaps.
    public void thaw(DirtyBitmap bitmap, @Nullable ClusterBitmap left) {
        bitmap.thaw(left);
        edited = true;
    }

    /// Records that all persistent bitmaps are stored, until the next write or edit.
    public void stored() {
        ready = false;
        begun = false;
        edited = false;
    }

    /// Whether the persistent bitmaps are unchanged since they were stored.
    public boolean isStored() {
        return !begun && !edited;
    }

    /// Whether there were edits that are not stored.
    public boolean isEdited() {
        return edited;
    }

    /// Adds an enabled bitmap.
    ///
    /// @param granularity bytes per bit; 0 for the disk's default
    public void add(String name, long granularity, boolean persistent) throws BlockException {
        long unit = granularity == 0 ? defaultGranularity : granularity;
        int unitBits = Long.numberOfTrailingZeros(unit);
        int nameBytes = name.getBytes(StandardCharsets.UTF_8).length;
        require(find(name) == null, "the bitmap '%s' already exists".formatted(name));
        require(
                nameBytes > 0 && nameBytes <= NAME_BYTES_MAX,
                "a bitmap's name must have 1 to %d bytes, not %d".formatted(NAME_BYTES_MAX, nameBytes));
        require(
                Long.bitCount(unit) == 1
                        && unitBits >= DirtyBitmap.GRANULARITY_BITS_MIN
                        && unitBits <= DirtyBitmap.GRANULARITY_BITS_MAX,
                "the granularity must be a power of two from 512 to 2G, not %d".formatted(unit));
        if (persistent) {
            keeper(name).checkAddition(unitBits, persistentCount);
        }
        checkMemory(unitBits);
        HeapSpace.admit(byName.size(), "the bitmap '%s'".formatted(name));
        list(name, new Listed(listed++, DirtyBitmap.fresh(name, unitBits, size, persistent)));
    }

    /// Removes a bitmap, even if it is inconsistent.
    public void remove(String name) throws BlockException {
        DirtyBitmap gone = existing(name);
        if (gone.isBusy()) {
            throw gone.busy();
        }
        list(name, null);
    }

    /// Clears all bits of a bitmap.
    public void clear(String name) throws BlockException {
        DirtyBitmap bitmap = editable(name);
        ClusterBitmap none = new ClusterBitmap(bitmap.bits().size());
        edit(bitmap, bitmap.state().with(Marks.of(none)));
    }

    /// Enables or disables a bitmap.
    public void enable(String name, boolean enabled) throws BlockException {
        DirtyBitmap bitmap = editable(name);
        if (enabled && !bitmap.isEnabled()) {
            checkMemory(bitmap.granularityBits());
        }
        edit(bitmap, new State(bitmap.state().marks(), enabled, null));
    }

    /// Merges `source` into the named bitmap. The source may belong to another disk and have another granularity.
    ///
    /// @param sourceSize the size of the source's disk
    public void merge(String name, DirtyBitmap source, long sourceSize) throws BlockException {
        DirtyBitmap bitmap = editable(name);
        source.checkFree();
        require(
                sourceSize == size,
                "cannot merge bitmaps of different sizes: '%s' covers %d bytes and '%s' covers %d"
                        .formatted(name, size, source.name(), sourceSize));
        ClusterBitmap bits = new ClusterBitmap(bitmap.bits().size());
        bits.setAll(bitmap.bits());
        bits.cover(source.bits(), source.granularity(), bitmap.granularity(), size);
        bitmap.rememberShrink(source.shrunkFrom());
        edit(bitmap, bitmap.state().with(Marks.of(bits)));
    }

    /// Merges the bitmap of a disk of `sourceSize` bytes that lies within this one at `offset`.
    public void mergeAt(String name, long offset, DirtyBitmap source, long sourceSize) throws BlockException {
        DirtyBitmap bitmap = editable(name);
        source.checkFree();
        require(
                offset >= 0 && offset <= size - sourceSize,
                "cannot merge '%s' at offset %d: its disk of %d bytes does not fit in %d"
                        .formatted(source.name(), offset, sourceSize, size));
        ClusterBitmap bits = new ClusterBitmap(bitmap.bits().size());
        bits.setAll(bitmap.bits());
        ClusterBitmap marks = source.bits();
        for (long at = marks.nextSet(0); at < marks.size(); ) {
            long end = marks.nextClear(at);
            long _ = bits.set(
                    (offset + at * source.granularity()) / bitmap.granularity(),
                    Math.ceilDiv(offset + Math.min(end * source.granularity(), sourceSize), bitmap.granularity()));
            at = marks.nextSet(end);
        }
        edit(bitmap, bitmap.state().with(Marks.of(bits)));
    }

    /// The disk's size in bytes.
    public long size() {
        return size;
    }

    /// Returns an action that rolls back all later edits of the bitmap with this name, including its addition.
    public Runnable undoing(String name) {
        Listed before = byName.get(name);
        if (before == null) {
            return () -> list(name, null);
        }
        State state = before.bitmap().state();
        return () -> {
            before.bitmap().replace(state);
            list(name, before);
        };
    }

    /// Adapts to a new disk size: marks beyond it are dropped. An added range is clean, unless it is within
    /// [DirtyBitmap#shrunkFrom]. All bits must be in memory.
    public void resize(long bytes) {
        if (bytes != size) {
            long before = size;
            size = bytes;
            List<DirtyBitmap> bitmaps = all();
            bitmaps.forEach(bitmap -> bitmap.resize(bytes));
            put(bitmaps);
            // A bitmap that is newer than the shrink may be merged with an older one.
            long largest =
                    bitmaps.stream().mapToLong(DirtyBitmap::shrunkFrom).max().orElse(0);
            long erased = Math.min(bytes, largest) - before;
            for (DirtyBitmap bitmap : copyRecording()) {
                if (erased > 0) {
                    bitmap.mark(before, erased);
                } else if (bytes < before) {
                    bitmap.rememberShrink(before);
                }
            }
        }
    }

    /// Takes over the bitmaps of the same disk after a reopen. The persistent ones must have been stored.
    public void succeed(DirtyBitmaps before) {
        List<DirtyBitmap> all = new ArrayList<>();
        for (DirtyBitmap old : before.all()) {
            if (!old.isPersistent() || old.continues(find(old.name()))) {
                all.add(old);
            }
        }
        Set<String> known = all.stream().map(DirtyBitmap::name).collect(Collectors.toSet());
        all().stream().filter(each -> !known.contains(each.name())).forEach(all::add);
        put(all);
    }

    private BitmapKeeper keeper(String name) throws BlockException {
        require(
                keeper != null,
                ("this node cannot store the bitmap '%s'. Add it to the image's format node,"
                                + " such as driver=raw, or pass persistent=false")
                        .formatted(name));
        return Objects.requireNonNull(keeper);
    }

    private void edit(DirtyBitmap bitmap, State state) {
        bitmap.replace(state);
        list(bitmap.name(), byName.get(bitmap.name()));
    }

    /// Adds or replaces the bitmap of a name, or removes it if `now` is null.
    private void list(String name, @Nullable Listed now) {
        lock.lock();
        try {
            Listed old = now == null ? byName.remove(name) : byName.put(name, now);
            if (old != null) {
                persistentCount -= old.bitmap().isPersistent() ? 1 : 0;
                recordingBytes -=
                        recording.remove(old.bitmap()) ? bytes(old.bitmap().granularityBits()) : 0;
                edited |= old.bitmap().isPersistent();
            }
            if (now != null) {
                count(now.bitmap());
                edited |= now.bitmap().isPersistent();
            }
            publish();
        } finally {
            lock.unlock();
        }
    }

    /// Replaces all bitmaps.
    private void put(List<DirtyBitmap> all) {
        lock.lock();
        try {
            byName.keySet().retainAll(all.stream().map(DirtyBitmap::name).collect(Collectors.toSet()));
            recording.clear();
            recordingBytes = 0;
            persistentCount = 0;
            for (DirtyBitmap bitmap : all) {
                byName.put(bitmap.name(), new Listed(listed++, bitmap));
                count(bitmap);
            }
            edited = true;
            publish();
        } finally {
            lock.unlock();
        }
    }

    private void count(DirtyBitmap bitmap) {
        persistentCount += bitmap.isPersistent() ? 1 : 0;
        recordingBytes += bitmap.isRecording() && recording.add(bitmap) ? bytes(bitmap.granularityBits()) : 0;
    }

    /// Makes the write path follow an edit.
    private void publish() {
        marked = recording.isEmpty() ? new DirtyBitmap[0] : null;
        budget = recordingBytes > RECORDING_BYTES_MAX
                ? new MarkBudget(disk, Runtime.getRuntime().maxMemory() / 2)
                : null;
        ready = false;
    }

    private long bytes(int granularityBits) {
        return DirtyBitmap.count(size, granularityBits) / Byte.SIZE;
    }

    private void checkMemory(int addedGranularityBits) throws BlockException {
        long bytes = recordingBytes + bytes(addedGranularityBits);
        if (bytes > RECORDING_BYTES_MAX) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    ("%s: the enabled bitmaps could take %d bytes of memory, and the limit is %d;"
                                    + " use a larger granularity, or remove or disable another bitmap")
                            .formatted(disk, bytes, RECORDING_BYTES_MAX));
        }
    }

    private DirtyBitmap editable(String name) throws BlockException {
        DirtyBitmap found = existing(name);
        found.checkFree();
        return found;
    }

    private void require(boolean possible, String reason) throws BlockException {
        if (!possible) {
            throw new BlockException(Kind.INVALID, "%s: %s".formatted(disk, reason));
        }
    }
}
