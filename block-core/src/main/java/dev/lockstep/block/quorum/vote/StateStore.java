package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.Polling;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.block.quorum.state.StateRecord;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Keeps the [Ledger] and a write-intent bitmap in all state files. It does nothing until it is started. Thread-safe.
public final class StateStore {
    /// How far the disk can grow within the bitmap. After a crash, everything beyond counts as marked.
    private static final long GROWTH_BYTES = 1L << 40;

    private static final int PAGE_BYTES = 4096;

    private final Settings settings;
    private final Ledger ledger;
    private final Flusher flusher = Flusher.retrying(this::sync);
    private final long run = UUID.randomUUID().getLeastSignificantBits();
    private final AtomicBoolean isRepairing = new AtomicBoolean();
    private final AtomicBoolean hasWarned = new AtomicBoolean();
    private final AtomicLong sweptWrites = new AtomicLong();

    /// The files that hung when they were to be closed.
    private final Set<StateCopy> unclosed = ConcurrentHashMap.newKeySet();

    /// The file that the option `state` names.
    public final @Nullable StateCopy named;

    private volatile @Nullable Bitmap bitmap;

    /// The last record that was loaded or written.
    private volatile StateRecord last = new StateRecord(
            UUID.randomUUID(), 0, false, 0, 0, List.of(), List.of(), List.of(), new RangeSet(), List.of(), List.of());

    /// The number of children in the record that was loaded.
    private volatile int childrenBefore;

    private volatile boolean inUse = true;
    private volatile boolean isClosed;
    private volatile long storedMarks;
    private volatile long storedChanges = -1;

    StateStore(Settings settings, Ledger ledger, @Nullable ImageSite namedSite) {
        this.settings = settings;
        this.ledger = ledger;
        named = namedSite == null ? null : new StateCopy(namedSite, "");
    }

    /// The bitmap's file in memory. A flush copies its changes to the state files.
    private final class Bitmap extends FilterDevice {
        private final long diskBytes;
        private final ClusterBitmap changedPages;
        private final WriteIntentBitmap intents;

        Bitmap(long diskBytes) throws BlockException {
            super(new MemoryDevice(WriteIntentFile.fileBytes(diskBytes)));
            this.diskBytes = diskBytes;
            changedPages = new ClusterBitmap(child.size() / PAGE_BYTES);
            // This device does not fail, so the bitmap never disables itself or deletes a file.
            intents = new WriteIntentBitmap(Path.of(""), WriteIntentFile.open(this, diskBytes), diskBytes, _ -> {});
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            child.write(offset, source, flags);
            changedPages.set(offset / PAGE_BYTES);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        /// A write proceeds without its mark, which protects no acknowledged write.
        @Override
        public void flush() {
            boolean _ = isStarted() && trySync();
        }
    }

    public StateRecord last() {
        return last;
    }

    /// Continues the history of a stored record.
    ///
    /// @param sequence the highest of all records that were found
    /// @param isCopy whether the children are copies, which must not be confused with the originals
    public void resume(StateRecord record, long sequence, boolean isCopy) {
        last = ledger.record(
                isCopy ? last.quorum() : record.quorum(), sequence, false, 0, record.history(), record.minority());
        childrenBefore = record.children().size();
    }

    public boolean isStarted() {
        return bitmap != null;
    }

    /// Whether the quorum has state files, and can continue without all of them.
    public boolean isOptional() {
        return !copies().isEmpty() && requiredCopies(copies().size()) == 0;
    }

    /// Warns if a start without the state would find a larger disk. Such a run leaves no trace in the record.
    public void warnOfSurplus() {
        Stream<Voter> stateless = ledger.voters().stream().filter(it -> it.copy == null);
        long least = stateless.mapToLong(it -> it.length).min().orElse(0);
        if (isOptional() && least > ledger.size()) {
            ChildIo.LOG.warn(
                    ("only %1$s records that the disk has %2$d bytes. A start without that drive takes the other children's %3$d bytes, and its return hides all writes beyond the recorded size. "
                                    + "If that has happened, stop the server, and run `lockstep img resize -f raw QUORUM %3$d` and `lockstep quorum verify --repair QUORUM`. To prevent it, name a file on another drive with the option `state`")
                            .formatted(copies().getFirst(), ledger.size(), least));
        }
    }

    /// Closes a child's state file, and gives it another or none. No write may be in flight.
    public void setCopy(Voter voter, @Nullable StateCopy next) {
        StateCopy previous = voter.copy;
        if (previous != null) {
            if (next != null && previous.hasNameOf(next) && previous.isHung() && voter.source.file() != null) {
                return;
            }
            Stream.ofNullable(next).forEach(it -> it.isOptional = false);
            voter.copy = null;
            close(previous);
        }
        // One file can be two children.
        voter.copy = next == null || copies().stream().anyMatch(next::hasNameOf) ? null : next;
    }

    /// Opens the files of the children that have none open, and stores the state. No write may be in flight.
    public void start() throws BlockException {
        if (!settings.writes()) {
            return;
        }
        if (!copies().isEmpty()) {
            openCopies();
        }
        List<StateCopy> copies = copies();
        boolean isExposed = copies.isEmpty() || (copies.size() == 1 && named == null && requiredCopies(1) > 0);
        if (isExposed && settings.keepsState() && ledger.voters().size() > 1 && !hasWarned.getAndSet(true)) {
            ChildIo.LOG.warn(
                    copies.isEmpty()
                            ? "the quorum has no place for its state, so a restart forgets which writes a child has missed. Name a file with the option `state`"
                            : "the quorum's only state file is %s, so writes fail if that drive does. Name a file on another drive with the option `state`"
                                    .formatted(copies.getFirst()));
        }
    }

    private void openCopies() throws BlockException {
        Bitmap started = bitmap;
        if (started == null) {
            started = new Bitmap((ledger.size() / GROWTH_BYTES + 2) * GROWTH_BYTES);
            long sequence = (StateRecord.starts(last.sequence()) + 1) << Integer.SIZE;
            last = ledger.record(last.quorum(), sequence, true, started.diskBytes, last.history(), last.minority());
            started.intents.settle(last.baseline());
            bitmap = started;
        }
        awaitPredecessors();
        reopenCopies(started);
        for (StateCopy copy : reachableCopies()) {
            BlockException failure = copy.offline;
            Voter voter = childOf(copy).orElse(null);
            if (failure != null && (copy.equals(named) || FileErrors.isLockConflict(failure))) {
                throw new BlockException(
                        failure.kind(), "cannot open the quorum's state: " + failure.getMessage(), failure);
            } else if (failure != null && copy.isOptional && voter != null) {
                ChildIo.LOG.warn("quorum child {} goes without a state file: {}", voter, failure.getMessage());
                voter.copy = null;
            }
            copy.isOptional = false;
        }
        storedChanges = -1;
        flusher.flush();
    }

    /// Waits up to the time-out for calls of the upkeep, which keep a removed child's file locked against its
    /// successor.
    private void awaitPredecessors() {
        for (StateCopy old : unclosed) {
            if (copies().stream().anyMatch(old::hasNameOf)) {
                boolean _ = Polling.until(settings.ioTimeout(), () -> !old.isHung() && !isRepairing.get());
                close(old);
            }
        }
    }

    public List<StateCopy> copies() {
        return Stream.concat(
                        Stream.ofNullable(named), ledger.voters().stream().flatMap(it -> Stream.ofNullable(it.copy)))
                .toList();
    }

    /// Returns the copies that may be opened. The directory of a missing child may be an empty mount point.
    private List<StateCopy> reachableCopies() {
        return Stream.concat(
                        Stream.ofNullable(named),
                        ledger.voters().stream().filter(it -> it.isAttached).flatMap(it -> Stream.ofNullable(it.copy)))
                .toList();
    }

    public List<String> problems() {
        List<String> found = new ArrayList<>();
        for (StateCopy copy : isStarted() ? reachableCopies() : List.<StateCopy>of()) {
            BlockException failure = copy.offline;
            if (failure != null) {
                found.add("cannot update the state file %s: %s. Repair its file system"
                        .formatted(copy, failure.getMessage()));
            }
        }
        return found;
    }

    /// Stores the marks of the ledger, and durably marks a range that is about to be written.
    void intend(long offset, long length) throws BlockException {
        storeMarks();
        Bitmap started = bitmap;
        if (started != null && offset < started.diskBytes) {
            started.intents.mark(offset, Math.min(length, started.diskBytes - offset));
        }
    }

    /// Returns once all missed writes that the ledger has recorded so far are stored.
    public void storeMarks() throws BlockException {
        Bitmap started = bitmap;
        if (started != null && storedMarks < ledger.marks() && !trySync()) {
            reopenCopies(started);
            flusher.flush();
        }
    }

    /// Stores any change, and brings failed or deleted files up to date.
    public void refresh() {
        unclosed.forEach(this::close);
        Bitmap started = bitmap;
        if (started == null) {
            return;
        }
        forEach(
                copies().stream().filter(StateCopy::isOnline).toList(),
                it -> it.probe(settings.ioTimeout(), it::check));
        reopenCopies(started);
        if (storedChanges != ledger.changes() || copies().stream().anyMatch(it -> it.isOnline() && !it.isCurrent)) {
            boolean _ = trySync();
        }
    }

    /// Clears the marks of the regions that are flushed, and have not been written since the last call. After writes,
    /// it also advances the sequence number, which shows a child whose host is later rolled back to a snapshot.
    public void sweep(RangeLock locks) throws BlockException {
        Bitmap started = bitmap;
        if (started == null) {
            return;
        }
        if (sweptWrites.getAndSet(ledger.writes()) != sweptWrites.get()) {
            ledger.update(() -> {});
            boolean _ = trySync();
            // Only the next record shows that the children have received this one.
            ledger.update(() -> {});
        }
        WriteIntentBitmap intents = started.intents;
        for (long region = intents.nextMarked(0); region < intents.regions(); region = intents.nextMarked(region + 1)) {
            long offset = region * WriteIntentFile.REGION_BYTES;
            try (RangeLock.@Nullable Hold hold = locks.tryShared(offset, WriteIntentFile.REGION_BYTES)) {
                if (hold != null
                        && intents.isIdle(region)
                        && ledger.isAtRest(offset, offset + WriteIntentFile.REGION_BYTES)
                        && storedMarks >= ledger.marks()) {
                    intents.clear(region);
                }
            }
        }
        intents.flush();
    }

    private void reopenCopies(Bitmap started) {
        if (isClosed || isRepairing.getAndSet(true)) {
            return;
        }
        List<StateCopy> reachable = reachableCopies();
        forEach(reachable, copy -> {
            if (!copy.isOnline() && !copy.isHung()) {
                copy.probe(settings.ioTimeout(), () -> copy.open(started.size(), Long.hashCode(run)));
                copy.offline = null;
            }
        });
        // A child may have been removed meanwhile.
        forEach(reachable.stream().filter(it -> !copies().contains(it)).toList(), this::close);
        isRepairing.set(false);
    }

    /// Runs an action that has a time-out, so that all files that hang share one. A file that fails goes offline.
    private void forEach(List<StateCopy> copies, AbandonableCalls.Action<StateCopy> action) {
        try {
            AbandonableCalls.overlapIfSlow(copies, settings.ioTimeout(), copy -> {
                try {
                    action.run(copy);
                } catch (BlockException e) {
                    copy.offline = e;
                }
            });
        } catch (BlockException e) {
            throw new IllegalStateException(e);
        }
    }

    /// A failure appears in [#problems].
    private boolean trySync() {
        try {
            flusher.flush();
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Returns how many files a store must reach: a majority, but no more than the children that reach the threshold
    /// are sure to have. None is needed only if a vote would find an outdated child anyway.
    public int requiredCopies(int copies) {
        int children = ledger.voters().size();
        int least = named == null && settings.votes() && settings.isMajorityOf(children) ? 0 : 1;
        return copies == 0 ? 0 : Math.clamp((long) settings.threshold() - children + copies, least, copies / 2 + 1);
    }

    private @Nullable Void sync() throws BlockException {
        if (isClosed) {
            throw new BlockException(Kind.GONE, "the quorum is closed");
        }
        Bitmap started = Objects.requireNonNull(bitmap);
        List<StateCopy> all = copies();
        List<StateCopy> online = all.stream().filter(StateCopy::isOnline).toList();
        boolean isWhole = online.stream().anyMatch(copy -> !copy.isCurrent);
        long marks = ledger.marks();
        long changes = ledger.changes();
        StateRecord record = isWhole || changes != storedChanges ? nextRecord(marks) : null;
        ClusterBitmap changed = started.changedPages;
        long first = isWhole ? 0 : changed.nextSet(0) % changed.size();
        long end = isWhole ? changed.size() : first + 1;
        for (long page = changed.nextSet(first); page < changed.size(); page = changed.nextSet(page + 1)) {
            changed.clear(page);
            end = Math.max(end, page + 1);
        }
        ByteBuffer pages = StateLayout.read(started, first * PAGE_BYTES, Math.toIntExact((end - first) * PAGE_BYTES));
        int required = requiredCopies(all.size());
        Ballot<StateCopy> ballot = Ballot.hold(
                online,
                required,
                settings.ioTimeout(),
                copy -> childOf(copy).filter(Voter::isOverdue).isPresent(),
                () -> {},
                (_, copy) -> copy.write(record, childOf(copy).map(it -> it.id).orElse(0L), first * PAGE_BYTES, pages));
        for (int index = 0; index < online.size(); index++) {
            BlockException failure = ballot.failure(index);
            StateCopy copy = online.get(index);
            if (failure != null) {
                copy.offline = failure;
                if (copy.isCurrent) {
                    ChildIo.LOG.warn("cannot update the quorum's state file {}: {}", copy, failure.getMessage());
                }
            }
            copy.isCurrent = failure == null;
            if (failure == null && record != null) {
                childOf(copy).ifPresent(it -> it.stored = record.sequence());
            }
        }
        if (ballot.succeeded().size() < required) {
            throw new BlockException(
                    Kind.IO,
                    "the quorum's state must be stored in %d of the files %s: %s"
                            .formatted(required, all, String.join("; ", problems())));
        }
        storedMarks = marks;
        storedChanges = changes;
        return null;
    }

    private Optional<Voter> childOf(StateCopy copy) {
        return ledger.voters().stream().filter(it -> copy.equals(it.copy)).findFirst();
    }

    private StateRecord nextRecord(long marks) {
        List<StateRecord.Generation> history = new ArrayList<>(last.history());
        if (marks > 0) {
            history.removeIf(it -> it.run() == run);
            history.add(new StateRecord.Generation(run, marks));
        }
        if (history.size() > StateRecord.HISTORY_MAX) {
            history.removeFirst();
        }
        boolean isMinority = marks > 0
                && !settings.isMajorityOf(
                        Math.max(childrenBefore, ledger.voters().size()));
        last = ledger.record(
                last.quorum(),
                last.sequence() + 1,
                inUse,
                last.bitmapDiskBytes(),
                history,
                isMinority ? List.of(history.getLast()) : last.minority());
        return last;
    }

    /// Records a clean stop. If that fails, the next start recovers as after a crash.
    public void storeStop() {
        inUse = false;
        storedChanges = -1;
        boolean _ = isStarted() && trySync();
    }

    public void close() {
        isClosed = true;
        forEach(copies(), this::close);
    }

    /// Closes a file. One that hangs stays open and locked, because its late write would undo a newer one.
    public void close(StateCopy copy) {
        try {
            copy.offline = new BlockException(Kind.GONE, "it is closed");
            if (copy.isHung()) {
                unclosed.add(copy);
            } else {
                copy.probe(settings.ioTimeout(), () -> FileCalls.run(copy::close));
                unclosed.remove(copy);
            }
        } catch (BlockException e) {
            ChildIo.LOG.warn("cannot close the quorum's state file {}: {}", copy, e.getMessage());
        }
    }
}
