package dev.lockstep.block.bitmap;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.qcow2.bitmaps.PersistentBitmap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Which parts of a disk were written to since some moment. Any thread may look at it and mark;
/// [DirtyBitmaps] edits it.
@SuppressWarnings("deprecation")
public final class DirtyBitmap extends PersistentBitmap {
    /// A bit stands for at least 512 bytes.
    public static final int GRANULARITY_BITS_MIN = 9;

    /// A bit stands for at most 2 GiB.
    public static final int GRANULARITY_BITS_MAX = 31;

    private final String name;
    private final int granularityBits;
    private final boolean persistent;
    private volatile boolean consistent;

    /// How many exports and jobs have it.
    private final AtomicInteger users = new AtomicInteger();

    private final AtomicReference<State> state;

    /// What edits replace.
    ///
    /// @param later what was written since the bitmap was frozen; null if it is not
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

    /// What is marked.
    static final class Marks {
        final ClusterBitmap bits;

        /// More of them, or those that were read from there; null if all are in memory alone.
        final @Nullable StoredMarks stored;

        /// Guards: `loaded`, and reading what is stored once.
        private final ReentrantLock loading = new ReentrantLock();

        private volatile boolean loaded;

        /// @param loaded whether what is stored is among the bits
        Marks(ClusterBitmap bits, @Nullable StoredMarks stored, boolean loaded) {
            this.bits = bits;
            this.stored = stored;
            this.loaded = loaded;
        }

        /// Marks that are in memory alone.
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

    /// One that is kept somewhere.
    ///
    /// @param diskBytes how long the disk is
    /// @param consistent whether it can be believed
    public static DirtyBitmap kept(
            String name, int granularityBits, long diskBytes, boolean enabled, boolean consistent, StoredMarks stored) {
        long count = consistent ? count(diskBytes, granularityBits) : 0;
        Marks marks = new Marks(new ClusterBitmap(count), stored, false);
        return new DirtyBitmap(name, granularityBits, true, consistent, new State(marks, enabled, null));
    }

    /// One that was kept, with all its bits.
    static DirtyBitmap read(String name, int granularityBits, boolean enabled, boolean consistent, ClusterBitmap bits) {
        return new DirtyBitmap(name, granularityBits, true, consistent, new State(Marks.of(bits), enabled, null));
    }

    /// One that records from now on.
    static DirtyBitmap fresh(String name, int granularityBits, long diskBytes, boolean persistent) {
        Marks none = Marks.of(new ClusterBitmap(count(diskBytes, granularityBits)));
        return new DirtyBitmap(name, granularityBits, persistent, true, new State(none, true, null));
    }

    /// How many bits a disk takes.
    public static long count(long diskBytes, int granularityBits) {
        return Math.ceilDiv(diskBytes, 1L << granularityBits);
    }

    /// Its name, which no other bitmap of the disk has.
    @Override
    public String name() {
        return name;
    }

    /// How many bytes of the disk a bit stands for, a power of two from 512 to 2 GiB.
    @Override
    public long granularity() {
        return 1L << granularityBits;
    }

    /// The power of two that [#granularity] is.
    public int granularityBits() {
        return granularityBits;
    }

    /// Whether it is kept when the disk is closed.
    public boolean isPersistent() {
        return persistent;
    }

    /// Whether it records what is written to the disk, now or by the next who writes.
    @Override
    public boolean isEnabled() {
        return state.get().enabled;
    }

    /// Whether its bits can be believed: whoever had it in use last has saved it.
    @Override
    public boolean isConsistent() {
        return consistent;
    }

    /// Whether an export or a job has it, so that it cannot be edited.
    public boolean isBusy() {
        return users.get() > 0;
    }

    /// Counts a user, who calls [#release] once.
    ///
    /// @throws BlockException if it has one already, or cannot be believed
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

    /// Its bits; they change as the disk does. Reads them from where they are kept the first time.
    ///
    /// @throws BlockException if they cannot be read or believed
    @Override
    public ClusterBitmap bits() throws BlockException {
        checkConsistent();
        return state.get().marks.all();
    }

    /// What was written since it was frozen; null if it is not.
    public @Nullable ClusterBitmap later() {
        return state.get().later;
    }

    /// Keeps what is marked as it is until [#thaw], which the caller owes: what is written from now
    /// on is marked apart. No request is in flight.
    ///
    /// @throws BlockException if somebody uses it, or it cannot be read or believed
    public ClusterBitmap freeze() throws BlockException {
        ClusterBitmap frozen = bits();
        use();
        ClusterBitmap later = new ClusterBitmap(frozen.size());
        State _ = state.updateAndGet(now -> new State(now.marks, now.enabled, later));
        return frozen;
    }

    /// Ends [#freeze]. Requests may be in flight.
    ///
    /// @param left what of the frozen marks stays; null for all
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

    /// Whether it has to be told what is written.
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

    /// Marks a range, which is not empty.
    void mark(long offset, long length) {
        if (!consistent) {
            return;
        }
        State seen;
        do {
            seen = state.get();
            ClusterBitmap bits = seen.target();
            // One that was not resized yet is looked at again when it was.
            long end = Math.min(bits.size(), ((offset + length - 1) >> granularityBits) + 1);
            long from = Math.min(end, offset >> granularityBits);
            long _ = bits.set(from, end);
        } while (!seen.equals(state.get()));
    }

    /// What was marked and may not be stored yet, for whoever keeps it.
    public ClusterBitmap marked() {
        State now = state.get();
        if (now.later == null) {
            return now.marks.bits;
        }
        ClusterBitmap all = State.copy(now.marks.bits, now.later.size());
        all.setAll(now.later);
        return all;
    }

    /// Where [#marked] adds to what is stored; null if it has to be stored anew.
    public @Nullable StoredMarks stored() {
        return state.get().marks.stored;
    }

    /// Notes where all that is marked is stored now.
    public void storedAs(StoredMarks place) {
        State _ = state.updateAndGet(now -> now.with(now.marks.keptIn(place)));
    }

    /// Goes with a disk of another length: what is new is not marked.
    void resize(long diskBytes) {
        long count = consistent ? count(diskBytes, granularityBits) : 0;
        State _ = state.updateAndGet(now -> now.resized(count));
    }

    /// Whether it goes on as one that was read anew from where it was stored.
    boolean continues(@Nullable DirtyBitmap now) {
        boolean same = now != null && now.consistent == consistent && now.granularityBits == granularityBits;
        if (now != null && same) {
            StoredMarks stored = now.stored();
            State _ = state.updateAndGet(own -> own.with(own.marks.keptIn(stored)));
        }
        return same;
    }

    /// What edits replace.
    State state() {
        return state.get();
    }

    void replace(State by) {
        state.set(by);
    }

    /// Checks that it can be edited.
    void checkFree() throws BlockException {
        checkConsistent();
        if (isBusy()) {
            throw busy();
        }
    }

    BlockException busy() {
        return new BlockException(
                Kind.INVALID, "the bitmap '%s' is in use by an export or a job: end that first".formatted(name));
    }

    private void checkConsistent() throws BlockException {
        if (!consistent) {
            throw new BlockException(
                    Kind.INVALID,
                    ("the bitmap '%s' is inconsistent, since who used it last did not save it: it"
                                    + " can only be removed")
                            .formatted(name));
        }
    }
}
