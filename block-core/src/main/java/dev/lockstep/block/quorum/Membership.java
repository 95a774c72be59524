package dev.lockstep.block.quorum;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Opens, recognises, adds, removes and closes the children of a quorum. Thread-safe.
final class Membership {
    private static final Logger LOG = LoggerFactory.getLogger(QuorumDevice.class);

    private final ChildIo io;
    private final Ledger ledger;
    private final StateStore store;
    private final QuorumSettings settings;

    /// Admits one change of the children at a time. Requests do not need it.
    private final Semaphore changing = new Semaphore(1);

    private volatile boolean hasWarned;

    /// A device that a mirror job has filled from this quorum.
    volatile @Nullable BlockDevice mirrored;

    Membership(ChildIo io) {
        this.io = io;
        ledger = io.ledger;
        store = io.store;
        settings = io.settings;
    }

    /// Opens the children and the state. The caller closes them after a failure.
    void open(List<ChildSource> sources) throws BlockException {
        List<Voter> children = sources.stream().map(Voter::new).toList();
        checkCount(children.size());
        ledger.setChildren(children);
        List<Arrival> arrivals = new ArrayList<>();
        int spare = children.size() - settings.threshold();
        for (Voter child : children) {
            arrivals.add(Arrival.open(io, child, spare > 0));
            BlockException failure = arrivals.getLast().failure();
            if (failure != null && (--spare < 0 || FileErrors.isLockConflict(failure))) {
                throw spare < 0
                        ? arrivals.stream()
                                .flatMap(it -> Stream.ofNullable(it.failure()))
                                .findFirst()
                                .orElse(failure)
                        : failure;
            }
        }
        checkNames(children);
        // Only now is it known which children are write-only.
        ledger.setChildren(children);
        Recovery recovery = new Recovery(
                io, arrivals.stream().filter(it -> !it.voter().isWriteOnly()).toList());
        SampleCheck.Evidence evidence = recovery.run();
        admit(arrivals, !recovery.hasResolvedSplitBrain(), evidence);

        boolean isSafe =
                ledger.voters().stream().anyMatch(it -> it.isOnline() && (it.copy != null || store.named != null))
                        || (settings.votes() && settings.isMajorityOf(children.size()));
        for (Voter child : children) {
            BlockException failure = child.offline;
            if (failure != null
                    && (!isSafe || children.stream().filter(Voter::isOnline).count() < settings.threshold())) {
                throw failure;
            } else if (failure != null) {
                io.report(child, Operation.FLUSH, failure, 0, ledger.size());
            }
        }
    }

    /// Puts the children online that are open and belong here, and stores the state. No request may be in flight.
    private void admit(List<Arrival> arrivals, boolean checksOrigin, SampleCheck.Evidence evidence)
            throws BlockException {
        List<Voter> firstCopies = new ArrayList<>();
        List<Voter> unproven = new ArrayList<>();
        List<Voter> admitted = new ArrayList<>();
        for (Arrival arrival : arrivals) {
            Voter voter = arrival.voter();
            voter.offline = obstacle(arrival, checksOrigin);
            if (!voter.isOnline()) {
                continue;
            }
            admitted.add(voter);
            voter.isAttached = true;
            voter.isDisplaced = false;
            voter.failure = null;
            if (voter.isWriteOnly()) {
                continue;
            }
            if (!voter.image.matches(arrival.image())) {
                io.distrust(voter, arrival.isBlank());
            } else if (voter.image.modified().isEmpty() || evidence == SampleCheck.Evidence.NONE) {
                unproven.add(voter);
            }
            if (arrival.size() < ledger.size()) {
                ledger.mark(() -> voter.missed.add(arrival.size(), ledger.size()));
            }
            voter.image = arrival.image().withModified("");
            if (voter.copy == null && arrival.state().record() == null) {
                firstCopies.add(voter);
            }
            setCopy(
                    voter,
                    arrival.state().record() != null || (io.isRedundant() && store.named == null)
                            ? arrival.copy()
                            : null);
        }
        if (settings.keepsState() || evidence != SampleCheck.Evidence.NONE) {
            new SampleCheck(io, unproven, evidence).run();
        }
        ledger.voters().stream()
                .filter(it -> !it.isAttached)
                .forEach(it -> ledger.miss(it, ledger.unsettled(0, ledger.size())));
        startStore(firstCopies);
        admitted.removeIf(it -> !settings.writes() || it.child().gate().size() >= ledger.size());
        var _ = io.hold(
                admitted,
                0,
                Operation.WRITE,
                0,
                ledger.size(),
                (_, voter) -> voter.awaitGate().grow(ledger.size()));
    }

    /// Returns why a child must stay offline, or null.
    private @Nullable BlockException obstacle(Arrival arrival, boolean checksOrigin) {
        Voter voter = arrival.voter();
        StateRecord own = arrival.state().record();
        if (!arrival.isOpen()) {
            return arrival.failure();
        }
        boolean isSameImage = voter.image.identity().equals(arrival.image().identity());
        if (arrival.size() != ledger.size()
                && !isSameImage
                && !(arrival.size() < ledger.size() ? arrival.isBlank() : QuorumSize.isFixed(voter))) {
            return io.invalid("the children differ in size: %s has %d bytes instead of %d"
                    .formatted(voter, arrival.size(), ledger.size()));
        }
        if (!checksOrigin || own == null || arrival.isBlank() || !arrival.isListedIn(own)) {
            return null;
        }
        boolean isSameQuorum = own.quorum().equals(store.last().quorum());
        boolean isRelated = isSameQuorum
                || isSameImage
                || own.children().stream()
                        .anyMatch(entry -> ledger.voters().stream()
                                .anyMatch(it ->
                                        it.image.identity().equals(entry.image().identity())));
        if (!isRelated) {
            return io.invalid(
                    "%s belongs to another quorum; to overwrite it, delete %s".formatted(voter, arrival.copy()));
        }
        return store.last().includes(own)
                        || (isSameQuorum
                                && settings.isMajorityOf(ledger.voters().size()))
                ? null
                : io.invalid("%s may have writes that the other children lack; restart the server with all children"
                        .formatted(voter));
    }

    private void setCopy(Voter voter, @Nullable StateCopy next) {
        StateCopy previous = voter.copy;
        if (previous != null && next != null && previous.path.equals(next.path) && previous.isHung()) {
            return;
        }
        voter.copy = null;
        if (previous != null) {
            store.close(previous);
        }
        // One file can be two children.
        voter.copy = next == null || store.copies().stream().anyMatch(it -> it.path.equals(next.path)) ? null : next;
    }

    private void startStore(List<Voter> firstCopies) throws BlockException {
        if (settings.writes() && !store.copies().isEmpty()) {
            store.start(firstCopies);
        }
        if (settings.writes()
                && settings.keepsState()
                && io.isRedundant()
                && store.copies().isEmpty()
                && !hasWarned) {
            hasWarned = true;
            LOG.warn(
                    "{} has no place for its state, so a restart forgets which writes a child has missed. Name a file with the option `state`",
                    io.description());
        }
    }

    /// Opens a child again, unless another change is in progress. A failure leaves it offline.
    void reconnect(Voter voter) {
        if (!changing.tryAcquire()) {
            return;
        }
        try {
            if (voter.isAttached) {
                try (var _ = io.lockAll()) {
                    if (!voter.isHung()) {
                        detach(voter, Objects.requireNonNullElse(voter.failure, io.invalid("it is being reconnected")));
                        ledger.reopen(voter);
                    }
                }
            }
            if (voter.isAttached || voter.isHung() || !ledger.all().contains(voter)) {
                return;
            }
            Arrival arrival = Arrival.open(io, voter, true);
            BlockException failure = arrival.failure();
            if (failure != null) {
                throw failure;
            }
            try (var _ = io.lockAll()) {
                admitAlone(arrival, true);
            }
        } catch (BlockException e) {
            detach(voter, e);
        } finally {
            changing.release();
        }
    }

    private void admitAlone(Arrival arrival, boolean checksOrigin) throws BlockException {
        try {
            BlockException obstacle = obstacle(arrival, checksOrigin);
            if (obstacle != null) {
                throw obstacle;
            }
            admit(List.of(arrival), false, SampleCheck.Evidence.COMPLETE);
        } catch (BlockException e) {
            detach(arrival.voter(), e);
            throw e;
        }
    }

    private static void detach(Voter voter, BlockException cause) {
        voter.offline = cause;
        voter.isAttached = false;
    }

    /// Adds a child, which has no vote until it has been compared with the others.
    ///
    /// @param replaced the child after which it is inserted to be overwritten, or null to append it
    Voter add(ChildSource source, @Nullable Voter replaced) throws BlockException {
        if (settings.options().blkverify()) {
            throw new BlockException(Kind.INVALID, "Cannot add a child to a quorum in blkverify mode");
        }
        Voter voter = new Voter(source);
        changing.acquireUninterruptibly();
        try {
            Arrival arrival = Arrival.open(io, voter, replaced != null);
            List<Voter> before = ledger.all();
            List<Voter> more = new ArrayList<>(before);
            more.add(replaced == null ? more.size() : more.indexOf(replaced) + 1, voter);
            checkCount(more.size());
            if (arrival.isOpen()) {
                checkNames(more);
            }
            try (var _ = io.lockAll()) {
                try {
                    ledger.setChildren(more);
                    for (Voter other : before) {
                        if (ledger.voters().size() == 2
                                && other.isAttached
                                && other.copy == null
                                && store.named == null
                                && settings.writes()) {
                            setCopy(other, Arrival.placeForState(io, other, true));
                            startStore(List.of(other));
                        }
                    }
                    admitAlone(arrival, false);
                    ledger.update(() -> voter.isChanged &= replaced == null);
                } catch (BlockException e) {
                    setCopy(voter, null);
                    ledger.setChildren(before);
                    throw e;
                }
            }
        } finally {
            changing.release();
        }
        io.onFault.run();
        return voter;
    }

    /// Takes a child out, unless it has the only copy of a write. The caller closes it.
    ///
    /// @param keepsPlace whether it stays as a missing child without any data
    void remove(Voter voter, boolean keepsPlace) throws BlockException {
        changing.acquireUninterruptibly();
        try (var _ = io.lockAll()) {
            List<Voter> before = ledger.all();
            if (!keepsPlace && before.size() <= settings.threshold()) {
                throw new BlockException(
                        Kind.INVALID,
                        "The number of children cannot be lower than the vote threshold %d"
                                .formatted(settings.threshold()));
            }
            long unique = uniqueRanges(voter).count();
            if (unique > 0) {
                throw io.invalid(
                        ("cannot remove %s: no other child is up to date in %d bytes. Run `lockstep quorum verify --repair` while it is online. "
                                        + "If it is lost, add `--prefer CHILD` to accept that child's older data")
                                .formatted(voter, unique));
            }
            if (!voter.isWriteOnly()) {
                // Its own state file must show that it is outdated, in case the server is started with it again.
                ledger.mark(() -> voter.missed.add(0, ledger.size()));
                store.storeMarks();
            }
            detach(voter, io.invalid(voter + " has been removed"));
            setCopy(voter, null);
            ledger.setChildren(before.stream()
                    .filter(it -> keepsPlace || !it.equals(voter))
                    .toList());
        } finally {
            changing.release();
        }
    }

    /// Returns the ranges that only one child of several is known to have.
    RangeSet uniqueRanges(Voter voter) {
        return voter.isWriteOnly() || !io.isRedundant()
                ? new RangeSet()
                : ledger.heldOnlyBy(voter, RangeSet.of(0, ledger.size()));
    }

    /// Follows the children that a job has redirected, and checks those that have reconnected.
    /// The caller holds no range lock.
    void followChildren() throws BlockException {
        for (Voter voter : ledger.all()) {
            if (voter.isRedirected()) {
                try (var _ = io.lockAll()) {
                    follow(voter);
                } catch (IOException e) {
                    throw Participant.asBlockException(e);
                }
            } else if (voter.hasReconnected()) {
                try (var _ = io.lockAll()) {
                    List<Voter> returned = ledger.voters().stream()
                            .filter(Voter::hasReconnected)
                            .toList();
                    returned.forEach(it -> it.use(it.child()));
                    new SampleCheck(io, returned, SampleCheck.Evidence.COMPLETE).run();
                }
            }
        }
    }

    private void follow(Voter voter) throws IOException {
        Voter.Image image = Arrival.identify(voter).withModified("");
        if (voter.child().gate().device().equals(mirrored)) {
            mirrored = null;
            voter.faults.set(0);
            voter.failure = null;
            voter.offline = null;
            ledger.setDamaged(voter, 0, ledger.size(), false);
            io.flush(List.of(voter), 0)
                    .succeeded()
                    .forEach(it -> ledger.makeCurrent(it, RangeSet.of(0, ledger.size())));
        }
        if (!image.identity().equals(voter.image.identity())) {
            ledger.mark(() -> voter.image = image);
            store.storeMarks();
            setCopy(voter, io.isRedundant() && store.named == null ? Arrival.placeForState(io, voter, true) : null);
            startStore(List.of(voter));
        }
        store.storeMarks();
        voter.use(voter.child());
    }

    /// Closes the children and the state.
    ///
    /// @param isClean whether all writes are flushed, so that a clean stop is recorded
    void close(boolean isClean) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        for (Voter voter : ledger.all()) {
            boolean isDated = isClean && voter.isAttached && !voter.isHung() && voter.source.file() != null;
            detach(voter, io.invalid("it is closed"));
            attempts.make(() -> {
                if (voter.source.close() && isDated) {
                    recordModificationTime(voter);
                }
            });
        }
        if (isClean) {
            store.storeStop();
        }
        store.close();
        attempts.finish();
    }

    private void recordModificationTime(Voter voter) {
        try {
            voter.probe(
                    settings.ioTimeout(),
                    () -> Participant.onPlatformThread(() -> {
                        // Otherwise a power failure could bring an older time back.
                        DirectorySync.withMetadata(Objects.requireNonNull(voter.source.file()));
                        Voter.Image found = Arrival.identify(voter);
                        if (voter.image.matches(found)) {
                            voter.image = found;
                        }
                    }));
        } catch (BlockException _) {
            // The next start compares samples instead.
        }
    }

    private void checkCount(int count) throws BlockException {
        if (count == 0) {
            throw io.invalid("a quorum needs at least one child");
        }
        if (settings.threshold() < 1 || settings.threshold() > count) {
            throw io.invalid("the vote threshold is %d, but must be between 1 and the number of children (%d)"
                    .formatted(settings.threshold(), count));
        }
        if (count > QuorumDevice.CHILDREN_MAX) {
            throw io.invalid("a quorum can have at most %d children".formatted(QuorumDevice.CHILDREN_MAX));
        }
    }

    private void checkNames(List<Voter> children) throws BlockException {
        if (children.stream().map(it -> it.child().node()).distinct().count() != children.size()) {
            throw io.invalid("two children have the same name");
        }
    }
}
