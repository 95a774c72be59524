package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// A dirty bitmap: the ranges of a disk that were written since a point in time. Any thread may read and mark it;
/// [DirtyBitmaps] edits it.
public final class DirtyBitmap {
    /// The minimum granularity: 512 bytes.
    public static final int GRANULARITY_BITS_MIN = 9;

    /// The maximum granularity: 2 GiB.
    public static final int GRANULARITY_BITS_MAX = 31;

    private final String name;
    private final int granularityBits;
    private final boolean persistent;
    private volatile boolean consistent;
    private volatile long shrunkFrom;

    /// The number of exports and jobs that use it.
    private final AtomicInteger users = new AtomicInteger();

    private final AtomicReference<State> state;

    /// The state that an edit replaces as a whole.
    ///
    /// @param later the writes since the bitmap was frozen; null if it is not frozen
    record State(Marks marks, boolean enabled, @Nullable ClusterBitmap later) {
        ClusterBitmap target() {
            return later == null ? marks.bits : later;
        }

        State with(Marks changed) {
            return new State(changed, enabled, later);
        }

        State resized(long count) {
            return new State(Marks.of(copy(marks.bits, count)), enabled, later == null ? null : copy(later, count));
        }

        private static ClusterBitmap copy(ClusterBitmap bits, long count) {
            ClusterBitmap copy = new ClusterBitmap(count);
            copy.setAll(bits);
            return copy;
        }
    }

    /// The marks, in memory and in storage.
    static final class Marks {
        final ClusterBitmap bits;

        /// The stored marks, which may not have been loaded yet; null if all are in memory only.
        final @Nullable StoredMarks stored;

        /// Guards `loaded`, so that the stored marks are read once.
        private final ReentrantLock loading = new ReentrantLock();

        private volatile boolean loaded;

        /// @param loaded whether `bits` includes the stored marks
        Marks(ClusterBitmap bits, @Nullable StoredMarks stored, boolean loaded) {
            this.bits = bits;
            this.stored = stored;
            this.loaded = loaded;
        }

        /// Marks that exist only in memory.
        static Marks of(ClusterBitmap bits) {
            return new Marks(bits, null, true);
        }

        Marks keptIn(@Nullable StoredMarks place) {
            return new Marks(bits, place, loaded);
        }

        ClusterBitmap all() throws BlockException {
            loading.lock();
            try {
                if (!loaded && stored != null) {
                    stored.addTo(bits);
                }
                loaded = true;
                return bits;
            } finally {
                loading.unlock();
            }
        }
    }

    private DirtyBitmap(String name, int granularityBits, boolean persistent, boolean consistent, State state) {
        this.name = name;
        this.granularityBits = granularityBits;
        this.persistent = persistent;
        this.consistent = consistent;
        this.state = new AtomicReference<>(state);
    }

    /// Creates a persistent bitmap whose bits are loaded on demand.
    ///
    /// @param diskBytes the disk's size
    /// @param consistent whether it was stored cleanly
    public static DirtyBitmap kept(
            String name, int granularityBits, long diskBytes, boolean enabled, boolean consistent, StoredMarks stored) {
        long count = consistent ? count(diskBytes, granularityBits) : 0;
        Marks marks = new Marks(new ClusterBitmap(count), stored, false);
        return new DirtyBitmap(name, granularityBits, true, consistent, new State(marks, enabled, null));
    }

    /// Creates a persistent bitmap from bits that were already read.
    static DirtyBitmap read(String name, int granularityBits, boolean enabled, boolean consistent, ClusterBitmap bits) {
        return new DirtyBitmap(name, granularityBits, true, consistent, new State(Marks.of(bits), enabled, null));
    }

    /// Creates an empty, enabled bitmap.
    static DirtyBitmap fresh(String name, int granularityBits, long diskBytes, boolean persistent) {
        Marks none = Marks.of(new ClusterBitmap(count(diskBytes, granularityBits)));
        return new DirtyBitmap(name, granularityBits, persistent, true, new State(none, true, null));
    }

    /// The number of bits for a disk.
    public static long count(long diskBytes, int granularityBits) {
        return Math.ceilDiv(diskBytes, 1L << granularityBits);
    }

    /// The name, which is unique on its disk.
    public String name() {
        return name;
    }

    /// Bytes per bit: a power of two from 512 to 2 GiB.
    public long granularity() {
        return 1L << granularityBits;
    }

    /// The base-2 logarithm of [#granularity].
    public int granularityBits() {
        return granularityBits;
    }

    /// Whether it is stored when the disk is closed.
    public boolean isPersistent() {
        return persistent;
    }

    /// Whether it records writes.
    public boolean isEnabled() {
        return state.get().enabled;
    }

    /// Whether it is valid. It is not if its last user failed to store it.
    public boolean isConsistent() {
        return consistent;
    }

    /// The largest size in bytes from which the disk was shrunk while the bitmap was enabled, or 0. A backup may hold
    /// data up to there, so that range is marked when the disk grows again.
    public long shrunkFrom() {
        return shrunkFrom;
    }

    /// Raises [#shrunkFrom]. No other edit may run meanwhile.
    public void rememberShrink(long bytes) {
        shrunkFrom = Math.max(shrunkFrom, bytes);
    }

    /// Whether an export or a job uses it, which prevents edits.
    public boolean isBusy() {
        return users.get() > 0;
    }

    /// Registers a user, which must call [#release] once.
    ///
    /// @throws BlockException if the bitmap is busy or inconsistent
    public void use() throws BlockException {
        checkConsistent();
        if (!users.compareAndSet(0, 1)) {
            throw busy();
        }
    }

    /// Ends [#use].
    public void release() {
        int _ = users.decrementAndGet();
    }

    /// The live bits, which are loaded from storage on first use.
    ///
    /// @throws BlockException if they cannot be read or are inconsistent
    public ClusterBitmap bits() throws BlockException {
        checkConsistent();
        return state.get().marks.all();
    }

    /// The writes since [#freeze]; null if the bitmap is not frozen.
    public @Nullable ClusterBitmap later() {
        return state.get().later;
    }

    /// Freezes the current marks until the caller calls [#thaw]. Later writes are marked separately. No request may
    /// be in flight.
    ///
    /// @throws BlockException if the bitmap is busy, unreadable or inconsistent
    public ClusterBitmap freeze() throws BlockException {
        ClusterBitmap frozen = bits();
        use();
        ClusterBitmap later = new ClusterBitmap(frozen.size());
        State _ = state.updateAndGet(now -> new State(now.marks, now.enabled, later));
        return frozen;
    }

    /// Ends [#freeze]. Requests may be in flight.
    ///
    /// @param left the frozen marks to keep; null for all
    public void thaw(@Nullable ClusterBitmap left) {
        State frozen = state.getAndUpdate(now -> thawed(now, left));
        ClusterBitmap added = left == null ? frozen.later : left;
        if (added != null) {
            state.get().marks.bits.setAll(added);
        }
        release();
    }

    private static State thawed(State now, @Nullable ClusterBitmap left) {
        ClusterBitmap later = now.later;
        Marks marks = left == null || later == null ? now.marks : Marks.of(later);
        return new State(marks, now.enabled, null);
    }

    /// Whether writes must be marked in it.
    boolean isRecording() {
        return consistent && state.get().enabled;
    }

    /// Makes the bitmap inconsistent and releases its bits. Requests may be in flight.
    void invalidate() {
        consistent = false;
        State _ = state.updateAndGet(
                now -> now.with(new Marks(new ClusterBitmap(now.marks.bits.size()), now.marks.stored, true)));
    }

    /// Returns the memory that its bits occupy, in bytes.
    long allocatedBytes() {
        State now = state.get();
        return now.marks.bits.allocatedBytes() + (now.later == null ? 0 : now.later.allocatedBytes());
    }

    /// Marks a non-empty range.
    void mark(long offset, long length) {
        if (!consistent) {
            return;
        }
        State seen;
        do {
            seen = state.get();
            ClusterBitmap bits = seen.target();
            // A bitmap that is being resized is marked again afterwards.
            long end = Math.min(bits.size(), ((offset + length - 1) >> granularityBits) + 1);
            long from = Math.min(end, offset >> granularityBits);
            long _ = bits.set(from, end);
        } while (!seen.equals(state.get()));
    }

    /// The marks in memory, which may not have been stored yet.
    public ClusterBitmap marked() {
        State now = state.get();
        if (now.later == null) {
            return now.marks.bits;
        }
        ClusterBitmap all = State.copy(now.marks.bits, now.later.size());
        all.setAll(now.later);
        return all;
    }

    /// The stored marks that [#marked] adds to; null if the bitmap must be stored in full.
    public @Nullable StoredMarks stored() {
        return state.get().marks.stored;
    }

    /// Records where all marks are now stored.
    public void storedAs(StoredMarks place) {
        State _ = state.updateAndGet(now -> now.with(now.marks.keptIn(place)));
    }

    /// Returns a persistent bitmap with another granularity or size, which covers the marks in memory.
    DirtyBitmap copy(int otherBits, long diskBytes) {
        ClusterBitmap marks = marked();
        var bits = new ClusterBitmap(count(diskBytes, otherBits));
        DirtyBitmap copy = read(name, otherBits, isEnabled(), consistent, bits);
        for (long at = marks.nextSet(0), end; at < marks.size(); at = marks.nextSet(end)) {
            end = marks.nextClear(at + 1);
            copy.mark(at << granularityBits, (end - at) << granularityBits);
        }
        copy.rememberShrink(shrunkFrom);
        return copy;
    }

    /// Adapts to a new disk size. An added range is clean. Requests may be in flight.
    void resize(long diskBytes) {
        long count = consistent ? count(diskBytes, granularityBits) : 0;
        State before = state.getAndUpdate(now -> now.resized(count));
        // A mark may have reached the former bits while they were being copied.
        state.get().target().setAll(before.target());
    }

    /// Whether `now`, read from storage after a reopen, is the continuation of this bitmap.
    boolean continues(@Nullable DirtyBitmap now) {
        boolean same = now != null && now.consistent == consistent && now.granularityBits == granularityBits;
        if (now != null && same) {
            StoredMarks stored = now.stored();
            State _ = state.updateAndGet(own -> own.with(own.marks.keptIn(stored)));
        }
        return same;
    }

    /// The current state.
    State state() {
        return state.get();
    }

    void replace(State by) {
        state.set(by);
    }

    /// Throws if the bitmap cannot be edited.
    void checkFree() throws BlockException {
        checkConsistent();
        if (isBusy()) {
            throw busy();
        }
    }

    BlockException busy() {
        return new BlockException(
                Kind.INVALID,
                "the bitmap '%s' is in use by an export or a job; remove the export or wait for the job first"
                        .formatted(name));
    }

    private void checkConsistent() throws BlockException {
        if (!consistent) {
            throw new BlockException(
                    Kind.INVALID,
                    ("the bitmap '%s' is inconsistent because it was not stored cleanly; it" + " can only be removed")
                            .formatted(name));
        }
    }
}
