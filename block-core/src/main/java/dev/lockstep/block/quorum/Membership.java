package dev.lockstep.block.quorum;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Opens, recognises, adds, removes and closes the children of a quorum. Thread-safe.
final class Membership {
    private final ChildIo io;
    private final Ledger ledger;
    private final StateStore store;
    private final QuorumSettings settings;

    /// Admits one change of the children at a time. Requests do not need it.
    private final Semaphore changing = new Semaphore(1);

    final Admitter admitter;

    /// A device that a mirror job has filled from this quorum.
    volatile @Nullable BlockDevice mirrored;

    Membership(ChildIo io) {
        this.io = io;
        ledger = io.ledger;
        store = io.store;
        settings = io.settings;
        admitter = new Admitter(io);
    }

    /// Opens the children and the state. The caller closes them after a failure.
    ///
    /// @param headStart see [Admitter#decideAtStart]
    void open(List<ChildSource> sources, Duration headStart) throws BlockException {
        List<Voter> children = sources.stream().map(Voter::new).toList();
        checkCount(children.size());
        ledger.setChildren(children);
        List<Arrival> arrivals = Arrival.openAll(io, children);
        checkNames(children);
        for (Voter voter : children) {
            checkOwnExport(voter, _ -> true);
        }
        // Only now is it known which children are write-only.
        ledger.setChildren(children);
        Recovery recovery = new Recovery(
                io, arrivals.stream().filter(it -> !it.voter().isWriteOnly()).toList());
        boolean mayBeStale = recovery.run();
        boolean hasNoData = arrivals.stream().allMatch(it -> it.isOpen() ? it.isUnwritten() : !recovery.hasRecord());
        List<Candidate> candidates = new ArrayList<>();
        for (Arrival arrival : arrivals) {
            BlockException obstacle = obstacle(arrival, !recovery.hasResolvedSplitBrain());
            if (obstacle == null) {
                Claim claim =
                        hasNoData && arrival.voter().image.isSame(arrival.image()) ? Claim.UNMODIFIED : claim(arrival);
                candidates.add(new Candidate(arrival.voter(), claim, arrival));
            } else {
                keepOut(arrival, obstacle);
            }
        }
        admitter.decideAtStart(candidates, mayBeStale, headStart);
        ledger.update(() -> ledger.fingerprints.forget(
                it -> it.kind() == Fingerprints.Kind.RECENT && !ledger.isAtRest(it.offset(), it.end())));
        checkEnoughChildren();
        admitter.commit(candidates);
        // A state file may have failed to open.
        checkEnoughChildren();
        for (Voter child : children) {
            BlockException failure = child.offline;
            if (failure != null && child.candidate == null && child.differsAt < 0) {
                io.report(child, Operation.FLUSH, failure, 0, ledger.size());
            }
        }
    }

    private void checkEnoughChildren() throws BlockException {
        List<Voter> children = ledger.all();
        boolean isSafe =
                ledger.voters().stream().anyMatch(it -> it.isOnline() && (it.copy != null || store.named != null))
                        || (settings.votes() && settings.isMajorityOf(children.size()));
        boolean areTooFew = children.stream().filter(Voter::isOnline).count() < settings.threshold();
        for (Voter child : children) {
            BlockException failure = child.offline;
            if (failure != null && (areTooFew || (!isSafe && child.candidate == null))) {
                throw child.differsAt < 0 && !child.isExtended
                        ? failure
                        : io.invalid(
                                ("cannot open: %s. Check the names of the children. If they are right, choose the data to keep with "
                                                + "`lockstep quorum verify --repair --prefer CHILD`; if that fails too, lower the threshold "
                                                + "and overwrite each wrong child with `lockstep quorum replace --force`")
                                        .formatted(failure.getMessage()));
            }
        }
    }

    private void keepOut(Arrival arrival, BlockException obstacle) {
        if (arrival.isOpen()) {
            admitter.release(arrival.voter(), obstacle);
        } else {
            arrival.voter().detach(obstacle);
        }
    }

    private Claim claim(Arrival arrival) {
        Claim claim = arrival.voter().isWriteOnly()
                ? Claim.UNMODIFIED
                : unlessIncomparable(ledger.query(() -> arrival.claim(ledger)));
        // A survey would take the random bytes for another disk.
        return arrival.isUnwritten()
                        && (claim == Claim.NAMED || claim == Claim.STRANGER)
                        && !ledger.isSoleHolder(arrival.voter())
                ? Claim.EXPENDABLE
                : claim;
    }

    /// An only child has nothing to be compared with, and `blkverify` exists to report differences.
    private Claim unlessIncomparable(Claim claim) {
        return (claim == Claim.NAMED || claim == Claim.IDENTIFIED)
                        && (!io.isRedundant() || settings.options().blkverify())
                ? Claim.UNMODIFIED
                : claim;
    }

    /// Returns why a child must stay offline, or null.
    private @Nullable BlockException obstacle(Arrival arrival, boolean checksOrigin) {
        Voter voter = arrival.voter();
        StateRecord own = arrival.state().record();
        if (!arrival.isOpen()) {
            return arrival.failure();
        }
        boolean isSameImage = voter.image.isSame(arrival.image());
        voter.isExtended = isSameImage && !voter.image.matches(arrival.image()) && arrival.exceeds(ledger.size());
        if (voter.isExtended) {
            // A comparison would not see its end.
            return io.invalid("another program has extended %s from %d to %d bytes"
                    .formatted(voter, ledger.size(), arrival.size()));
        }
        if (arrival.size() != ledger.size()
                && !isSameImage
                && !(arrival.size() < ledger.size() ? arrival.isBlank() : QuorumSize.isFixed(voter))) {
            return io.invalid("the children differ in size: %s has %d bytes instead of %d"
                    .formatted(voter, arrival.size(), ledger.size()));
        }
        if (!checksOrigin
                || own == null
                || arrival.isBlank()
                || !(arrival.isListedIn(own) || own.quorum().equals(store.last().quorum()))) {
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
            return io.invalid("%s belongs to another quorum, as %s shows".formatted(voter, arrival.copy()));
        }
        return store.last()
                        .supersedes(own, settings.isMajorityOf(ledger.voters().size()))
                ? null
                : io.invalid("%s may have writes that the other children lack; restart the server with all children"
                        .formatted(voter));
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
                        voter.detach(Objects.requireNonNullElse(voter.failure, io.invalid("it is being reconnected")));
                        ledger.reopen(voter);
                    }
                }
            }
            if (voter.isAttached || voter.isHung() || !ledger.all().contains(voter)) {
                return;
            }
            Arrival arrival = Arrival.open(io, voter, true).orRecreated(io);
            if (arrival.isOpen()) {
                checkOwnExport(voter, Voter::isInUse);
            }
            BlockException obstacle = obstacle(arrival, true);
            if (obstacle != null) {
                keepOut(arrival, obstacle);
                return;
            }
            try (var _ = io.lockAll()) {
                admitter.admit(List.of(new Candidate(voter, claim(arrival), arrival)));
            }
        } catch (BlockException e) {
            voter.detach(e);
        } finally {
            changing.release();
        }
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
                checkOwnExport(voter, Voter::isInUse);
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
                            admitter.setCopy(other, Arrival.placeForState(io, other, true));
                            admitter.startStore(List.of(other));
                        }
                    }
                    BlockException obstacle = replaced == null ? obstacle(arrival, true) : arrival.failure();
                    if (obstacle != null) {
                        throw obstacle;
                    }
                    Claim claim = replaced == null ? claim(arrival) : Claim.EXPENDABLE;
                    var added = new Candidate(voter, claim, arrival);
                    added.isAdded = true;
                    admitter.admit(List.of(added));
                } catch (BlockException e) {
                    voter.detach(e);
                    admitter.setCopy(voter, null);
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
            if (!voter.isWriteOnly() && before.size() > 1 && ledger.voters().size() == 1) {
                throw io.invalid("cannot remove %s: the other children are write-only replicas. Check the child's name"
                        .formatted(voter));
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
                ledger.mark(() -> {
                    voter.missed.add(0, ledger.size());
                    ledger.removed.remove(Long.valueOf(voter.image.digest()));
                    ledger.removed.add(voter.image.digest());
                    if (ledger.removed.size() > StateRecord.HISTORY_MAX) {
                        ledger.removed.removeFirst();
                    }
                });
                store.storeMarks();
            }
            voter.detach(io.invalid(voter + " has been removed"));
            admitter.setCopy(voter, null);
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
            if (voter.isRedirected()
                    || (mirrored != null && voter.child().gate().device().equals(mirrored))) {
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
                    List<Candidate> candidates = new ArrayList<>();
                    for (Voter each : returned) {
                        ledger.reopen(each);
                        try {
                            checkOwnExport(each, Voter::isInUse);
                            candidates.add(new Candidate(each, unlessIncomparable(Claim.NAMED), null));
                        } catch (BlockException e) {
                            each.detach(e);
                        }
                    }
                    admitter.admit(candidates);
                }
            }
        }
    }

    /// Completes the admission of all children. The caller holds no range lock.
    void finishSurveys(Progress progress) throws BlockException {
        do {
            progress.update(0, ledger.size());
            followChildren();
        } while (admitter.advance());
    }

    private void follow(Voter voter) throws IOException {
        Voter.Image image = Arrival.identify(voter).withModified("");
        if (voter.child().gate().device().equals(mirrored)) {
            mirrored = null;
            voter.faults.set(0);
            voter.candidate = null;
            voter.differsAt = -1;
            voter.isForeign = false;
            voter.isAttached = true;
            ledger.update(voter.unproven::clear);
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
            admitter.setCopy(
                    voter, io.isRedundant() && store.named == null ? Arrival.placeForState(io, voter, true) : null);
            admitter.startStore(List.of(voter));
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
            voter.detach(io.invalid("it is closed"));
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

    /// Fails if two children are one file or export. Only a quorum that writes files is kept from that by their locks.
    void checkDistinct() throws BlockException {
        List<Voter> whole = ledger.voters().stream()
                .filter(it -> it.isOnline() && !it.source.isWindow())
                .toList();
        for (Voter voter : whole) {
            for (Voter other : whole.subList(0, whole.indexOf(voter))) {
                if (voter.image.identity().equals(other.image.identity()) && isSameStorage(voter, other)) {
                    throw io.invalid(
                            "cannot verify: the children %s and %s are the same image; correct the quorum's name"
                                    .formatted(other, voter));
                }
            }
        }
    }

    /// Different images can share an identity.
    private boolean isSameStorage(Voter one, Voter other) {
        Path first = one.source.file();
        Path second = other.source.file();
        if (first == null || second == null) {
            return one.source.name().contains("://") && one.source.name().equals(other.source.name());
        }
        AtomicBoolean isSame = new AtomicBoolean();
        try {
            new AbandonableCalls()
                    .run(
                            settings.ioTimeout(),
                            () -> Participant.onPlatformThread(() -> isSame.set(Files.isSameFile(first, second))));
        } catch (BlockException _) {
            // The verification reports a child that hangs or is missing.
        }
        return isSame.get();
    }

    /// Fails if a child is the export of another that is in use, which would give one copy two votes.
    private void checkOwnExport(Voter voter, Predicate<Voter> isInUse) throws BlockException {
        ExportIdentity export = voter.export();
        for (Voter other : ledger.voters()) {
            if (export != null && !other.equals(voter) && isInUse.test(other) && export.isSame(other.export())) {
                throw io.invalid(
                        "the children %s and %s are the same image. Correct the address of one, or omit it and adjust the threshold"
                                .formatted(voter, other));
            }
        }
    }

    private void checkNames(List<Voter> children) throws BlockException {
        if (children.stream().map(it -> it.child().node()).distinct().count() != children.size()) {
            throw io.invalid("two children have the same name");
        }
    }
}
