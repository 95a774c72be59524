package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.Polling;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateExtension;
import dev.lockstep.block.quorum.state.StateRecord;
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

    private final Settings settings;
    private final Ledger ledger;
    private final ChecksumTable checksums;
    private final Flusher flusher = Flusher.retrying(this::sync);
    private final long run = UUID.randomUUID().getLeastSignificantBits();
    private final AtomicBoolean isRepairing = new AtomicBoolean();
    private final AtomicLong sweptWrites = new AtomicLong();

    /// The files that hung when they were to be closed.
    private final Set<StateCopy> unclosed = ConcurrentHashMap.newKeySet();

    public final ServerState server;

    /// The file that the option `state` names.
    public final @Nullable StateCopy named;

    private volatile @Nullable BitmapImage bitmap;

    /// The last record that was loaded or written.
    private volatile StateRecord last = new StateRecord(
            UUID.randomUUID(),
            0,
            false,
            0,
            0,
            List.of(),
            List.of(),
            List.of(),
            new RangeSet(),
            List.of(),
            List.of(),
            StateExtension.NONE);

    /// The number of members in the record that was loaded, or since their last change that enough files have stored.
    public volatile int childrenBefore;

    private volatile boolean inUse = true;
    private volatile boolean isClosed;
    private volatile boolean hasTriedServerFile;
    private volatile long storedMarks;
    private volatile long storedSize;
    private volatile long storedChanges = -1;

    StateStore(Settings settings, Ledger ledger, ChecksumTable checksums, ServerState server) {
        this.settings = settings;
        this.ledger = ledger;
        this.checksums = checksums;
        this.server = server;
        named = server.isNamed ? server.copy : null;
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
        childrenBefore = record.memberCount();
    }

    public boolean isStarted() {
        return bitmap != null;
    }

    /// Whether a child gets a state file if it has a place for one. The named file takes the place of those on this
    /// host, but an export needs its own to keep a second server out.
    public boolean givesCopyTo(Voter voter) {
        return ledger.voters().size() > 1 && (named == null || voter.source.file() == null);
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
        if (next == null) {
            ledger.checks.outdateAll(voter.checksums);
        }
        // One file can be two children.
        voter.copy = next == null || copies().stream().anyMatch(next::hasNameOf) ? null : next;
    }

    /// Opens the checksums of some files for reading. A file that fails has none until it is opened for writing.
    public void openChecksums(List<StateCopy> copies) {
        forEach(
                copies.stream().filter(it -> it.holdsChecksums).toList(),
                it -> it.probe(settings.ioTimeout(), it::openChecksums));
    }

    /// Opens the files that are not open, and stores the state. No write may be in flight.
    public void start() throws BlockException {
        if (!settings.writes()) {
            openChecksums(reachableCopies().stream()
                    .filter(it -> checksums.isEnabled() && it.checksums() == null)
                    .toList());
            return;
        }
        if (!copies().isEmpty()) {
            openCopies();
        }
        // The files of the children come first, because their locks show whether another server is running.
        if (needsServerFile()) {
            createServerFile();
        }
        if (isStarted()) {
            StateCopy own = server.copy;
            if (own != null && !own.holdsChecksums && needsServerChecksums()) {
                ledger.checks.outdateAll(server.checksums);
                own.holdsChecksums = true;
            }
            checksums.enableIfOpen();
            dropChecksumsIfEncrypted();
            storedChanges = -1;
            flusher.flush();
            linkServerFile();
        }
    }

    /// Erases the server's checksums once all children are encrypted, because they would reveal the plain text.
    /// No write may be in flight.
    public void dropChecksumsIfEncrypted() {
        StateCopy own = server.copy;
        if (isStarted() && checksums.isEnabled() && ledger.voters().stream().allMatch(it -> it.isEncrypted)) {
            checksums.erase();
            Stream.ofNullable(own).forEach(it -> it.holdsChecksums = false);
        }
    }

    /// Lets the next start find the server's file by the names of the present children.
    public void linkServerFile() {
        server.link(ledger.voters(), settings.ioTimeout());
    }

    private void openCopies() throws BlockException {
        BitmapImage started = bitmap;
        if (started == null) {
            started = new BitmapImage((ledger.size() / GROWTH_BYTES + 2) * GROWTH_BYTES, this::storeIntents);
            long sequence = (StateRecord.starts(last.sequence()) + 1) << Integer.SIZE;
            last = ledger.record(last.quorum(), sequence, true, started.diskBytes, last.history(), last.minority());
            started.intents.settle(last.baseline());
            bitmap = started;
            ledger.bitmaps.isStored = true;
        }
        awaitPredecessors();
        reopenCopies(started);
        for (StateCopy copy : reachableCopies()) {
            BlockException failure = copy.offline;
            Voter voter = childOf(copy).orElse(null);
            boolean isSpare = voter == null && named == null && copies().size() > 1;
            if (failure != null && isSpare && !hasTriedServerFile) {
                // The file is another user's, or that of a deposed server on this host.
                server.copy = null;
            } else if (failure != null && !isSpare && (voter == null || FileErrors.isLockConflict(failure))) {
                throw new BlockException(
                        failure.kind(), "cannot open the quorum's state: " + failure.getMessage(), failure);
            } else if (failure != null && copy.isOptional && voter != null) {
                ChildIo.LOG.warn("quorum child {} goes without a state file: {}", voter, failure.getMessage());
                voter.copy = null;
            }
            copy.isOptional = false;
        }
        hasTriedServerFile |= server.copy != null;
    }

    /// Only a dirty bitmap needs the marks for an acknowledged write. After a failure, writes then wait for a store.
    private void storeIntents() {
        if (isStarted() && !trySync() && ledger.bitmaps.isRecording()) {
            ledger.mark(() -> {});
        }
    }

    private boolean needsServerFile() {
        return server.copy == null
                && !hasTriedServerFile
                && settings.keepsState()
                && ledger.voters().size() > 1;
    }

    /// Creates the server's own file. The quorum can do without that only if a child has one.
    private void createServerFile() throws BlockException {
        hasTriedServerFile = true;
        try {
            if (server.create(ledger.voters(), settings.ioTimeout())) {
                openCopies();
                BlockException failure = Objects.requireNonNull(server.copy).offline;
                if (failure != null) {
                    throw failure;
                }
            }
        } catch (BlockException e) {
            server.copy = null;
            String problem =
                    "cannot store the quorum's state in %s: %s. Set LOCKSTEP_STATE_DIR to a writable directory, or name a file with the option `state`"
                            .formatted(server.host.directories().getFirst(), e.getMessage());
            if (copies().isEmpty()) {
                throw new BlockException(e.kind(), problem, e);
            }
            ChildIo.LOG.warn("{}", problem);
        }
    }

    /// The checksums take a thousandth of the disk, which the system's drive may not have. The server keeps them only
    /// if the children cannot keep two copies, and never as the only trace of the plain text of encrypted children.
    private boolean needsServerChecksums() {
        long held = ledger.voters().stream()
                .filter(it -> Stream.ofNullable(it.copy).anyMatch(copy -> copy.holdsChecksums || !it.isAttached))
                .count();
        return held < 2 && ledger.voters().stream().anyMatch(it -> it.isAttached && !it.isEncrypted);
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
                        Stream.ofNullable(server.copy),
                        ledger.voters().stream().flatMap(it -> Stream.ofNullable(it.copy)))
                .toList();
    }

    /// Returns the copies that may be opened. The directory of a missing child may be an empty mount point.
    private List<StateCopy> reachableCopies() {
        return Stream.concat(
                        Stream.ofNullable(server.copy),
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
    public void intend(long offset, long length) throws BlockException {
        ledger.bitmaps.markWrite(offset, length);
        BitmapImage started = bitmap;
        if (started != null && offset < started.diskBytes) {
            started.intents.mark(offset, Math.min(length, started.diskBytes - offset));
        }
        storeMarks();
    }

    /// Does what [#intend] does, or returns false if that needs I/O.
    boolean intendNow(long offset, long length) {
        ledger.bitmaps.markWrite(offset, length);
        BitmapImage started = bitmap;
        return started == null
                || (offset + length <= started.diskBytes
                        && started.intents.markNow(offset, length)
                        && storedMarks >= ledger.marks());
    }

    /// Returns once all missed writes that the ledger has recorded so far are stored.
    public void storeMarks() throws BlockException {
        BitmapImage started = bitmap;
        if (started != null && storedMarks < ledger.marks() && !trySync()) {
            reopenCopies(started);
            flusher.flush();
        }
    }

    /// Returns once the size of the disk is stored too. A successor may find only children that are larger, and
    /// would cut off what was written beyond the recorded size.
    public void storeSize() throws BlockException {
        if (isStarted() && storedSize < ledger.size()) {
            ledger.mark(() -> {});
        }
        storeMarks();
    }

    /// Stores any change, and brings failed or deleted files up to date.
    public void refresh() {
        unclosed.forEach(this::close);
        BitmapImage started = bitmap;
        if (started == null) {
            return;
        }
        forEach(
                copies().stream().filter(StateCopy::isOnline).toList(),
                it -> it.probe(settings.ioTimeout(), it::check));
        boolean relinks = Stream.ofNullable(server.copy).anyMatch(it -> !it.isOnline());
        reopenCopies(started);
        if (relinks) {
            linkServerFile();
        }
        if (storedChanges != ledger.changes() || copies().stream().anyMatch(it -> it.isOnline() && !it.isCurrent)) {
            boolean _ = trySync();
        }
    }

    /// Clears the marks of the regions that are flushed with their checksums, and have not been written since the last
    /// call. After writes, it also advances the sequence number, which shows a child whose host is later rolled
    /// back to a snapshot.
    public void sweep(RangeLock locks) throws BlockException {
        BitmapImage started = bitmap;
        if (started == null) {
            return;
        }
        // A region is idle only if its writes have ended before the previous sweep, so the next store has them.
        ledger.bitmaps.storeBeforeSweep();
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
                if (hold != null && intents.isIdle(region) && needsNoMark(offset)) {
                    intents.clear(region);
                }
            }
        }
        intents.flush();
    }

    /// Whether the stored state would describe a region correctly after a crash.
    private boolean needsNoMark(long offset) {
        long end = offset + WriteIntentFile.REGION_BYTES;
        boolean isDurable = ledger.isAtRest(offset, end) && checksums.isDurable(offset, end);
        return isDurable && storedMarks >= ledger.marks() && storedChanges >= ledger.checks.neededChanges();
    }

    private void reopenCopies(BitmapImage started) {
        if (isClosed || isRepairing.getAndSet(true)) {
            return;
        }
        List<StateCopy> reachable = reachableCopies();
        forEach(reachable, copy -> {
            if (!copy.isOnline() && !copy.isHung()) {
                copy.probe(settings.ioTimeout(), () -> {
                    copy.open(started.size(), Long.hashCode(run));
                    if (!copy.hasRecord()) {
                        ledger.checks.outdateAll(
                                childOf(copy).map(it -> it.checksums).orElse(server.checksums));
                    }
                });
                copy.offline = null;
            }
        });
        // A child may have been removed meanwhile.
        forEach(reachable.stream().filter(it -> !copies().contains(it)).toList(), this::close);
        isRepairing.set(false);
    }

    /// Runs an action that has a time-out, so that all files that hang share one. A file that fails goes offline.
    private void forEach(List<StateCopy> copies, IoConsumer<StateCopy, BlockException> action) {
        try {
            BackgroundCall.runEach(copies, settings.ioTimeout(), copy -> {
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

    /// Decides which files count for a store, and returns how many of those it must reach.
    ///
    /// Another host finds only the files of the members, so a store needs a majority of those, but no more than the
    /// members that reach the threshold are sure to have. If that is none, any file will do. If the threshold
    /// needs all members, another host finds each file, so one suffices, and a dead member can be replaced.
    private int countCopies(List<StateCopy> all) {
        List<Voter> members = ledger.members();
        List<StateCopy> theirs =
                members.stream().flatMap(it -> Stream.ofNullable(it.copy)).toList();
        int overlapping = settings.threshold() == members.size() ? 1 : theirs.size() / 2 + 1;
        int required = Math.min(settings.threshold() - members.size() + theirs.size(), overlapping);
        boolean anyCounts = required <= 0 || theirs.isEmpty();
        all.forEach(it -> it.isCounted = theirs.contains(it) || (anyCounts && it.equals(server.copy)));
        return anyCounts ? Math.min(1, all.size()) : required;
    }

    private @Nullable Void sync() throws BlockException {
        if (isClosed) {
            throw new BlockException(Kind.GONE, "the quorum is closed");
        }
        BitmapImage started = Objects.requireNonNull(bitmap);
        List<StateCopy> all = copies();
        List<StateCopy> online = all.stream().filter(StateCopy::isOnline).toList();
        boolean isWhole = online.stream().anyMatch(copy -> !copy.isCurrent);
        long marks = ledger.marks();
        long changes = ledger.changes();
        long size = ledger.size();
        StateRecord record = isWhole || changes != storedChanges ? nextRecord() : null;
        BitmapImage.Pages pages = started.takeChanges(isWhole);
        int required = countCopies(all);
        Ballot<StateCopy> ballot = Ballot.hold(
                online,
                required,
                settings.ioTimeout(),
                copy -> childOf(copy)
                        .filter(it -> it.isOverdue() || it.checksums.isOverdue())
                        .isPresent(),
                (_, copy) -> {
                    long self = childOf(copy).map(it -> it.id).orElse(server.id);
                    copy.write(record, self, copy.equals(server.copy), pages.offset(), pages.bytes());
                });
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
        if (ballot.succeeded().stream().filter(StateCopy::counts).count() < required) {
            throw new BlockException(
                    Kind.IO,
                    "the quorum's state must be stored in %d of the files %s: %s"
                            .formatted(
                                    required,
                                    all.stream().filter(StateCopy::counts).toList(),
                                    String.join("; ", problems())));
        }
        storedMarks = marks;
        storedChanges = changes;
        storedSize = record == null ? storedSize : Math.min(size, record.size());
        return null;
    }

    private Optional<Voter> childOf(StateCopy copy) {
        return ledger.voters().stream().filter(it -> copy.equals(it.copy)).findFirst();
    }

    private StateRecord nextRecord() {
        ledger.bitmaps.encodeIfDue();
        // The caller has read the marks before, so a store that covers a divergence also counts it.
        long marks = ledger.divergences();
        List<StateRecord.Generation> history = new ArrayList<>(last.history());
        if (marks > 0) {
            history.removeIf(it -> it.run() == run);
            history.add(new StateRecord.Generation(run, marks));
        }
        if (history.size() > StateRecord.HISTORY_MAX) {
            history.removeFirst();
        }
        boolean isMinority = marks > 0 && !settings.isMajorityOf(Math.max(childrenBefore, ledger.voterCount()));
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
