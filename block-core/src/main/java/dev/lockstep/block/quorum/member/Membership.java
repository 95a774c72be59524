package dev.lockstep.block.quorum.member;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.StateStore;
import dev.lockstep.block.quorum.vote.Voter;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Opens, adds, removes and closes the children of a quorum. Thread-safe.
public final class Membership {
    public static final int CHILDREN_MAX = 32;

    /// How many of the children that have had its place the record lists for each.
    private static final int FORMER_MAX = 4;

    private final ChildIo io;
    private final Ledger ledger;
    private final StateStore store;

    /// Admits one change of the children at a time. Requests do not need it.
    private final Semaphore changing = new Semaphore(1);

    private final Enrolment enrolment;

    /// Why a child that has reconnected by itself is offline, until its check gives it another cause or none.
    private final BlockException unchecked = new BlockException(Kind.GONE, "it has reconnected, and is being checked");

    /// Admits one check of such children at a time.
    private final Semaphore checking = new Semaphore(1);

    /// A device that a mirror job has filled from this quorum.
    public volatile @Nullable BlockDevice mirrored;

    public Membership(ChildIo io) {
        this.io = io;
        ledger = io.ledger;
        store = io.store;
        enrolment = new Enrolment(io);
    }

    /// Opens the children and the state. The caller closes them after a failure.
    public void open(List<ChildSource> sources) throws BlockException {
        checkCount(sources.size());
        Lineup lineup = new Lineup(io, sources);
        List<Voter> children = lineup.children();
        ledger.setChildren(children);
        List<Arrival> arrivals = lineup.confirm(Arrival.openAll(io, children));
        children = arrivals.stream().map(Arrival::voter).toList();
        checkCount(children.size());
        checkNames(children);
        checkDistinct(children, Voter::isRemote);
        // Only now is it known which children are write-only.
        ledger.setChildren(children);
        new Startup(io, enrolment, lineup).run(arrivals);
    }

    /// Returns the rule that has last decided on a child, or null if it has not been open.
    public @Nullable Admission admission(Voter voter) {
        return enrolment.decisions.get(voter);
    }

    /// Returns whether a child has been admitted since the last call. Its check may have found damage.
    public boolean pollAdmissions() {
        return enrolment.hasNews.getAndSet(false);
    }

    /// Returns a child that arrives while the quorum runs.
    private Candidate candidate(Arrival arrival) throws BlockException {
        Voter voter = arrival.voter();
        checkDistinct(
                ledger.voters().stream()
                        .filter(it -> it.isAttached || it.equals(voter))
                        .toList(),
                Voter::isRemote);
        StateRecord own = arrival.state().record();
        boolean isVouched = voter.wasAdmitted && (voter.source.isOwned() || (!io.isRedundant() && own == null));
        return Candidate.of(io, arrival, isVouched ? Link.IDENTIFIED : Candidate.link(ledger, arrival), store.last());
    }

    /// Opens a child again, unless another change is in progress. A failure leaves it offline.
    public void reconnect(Voter voter) {
        if (unchecked.equals(voter.offline) || !changing.tryAcquire()) {
            return;
        }
        try {
            if (voter.isAttached) {
                try (var _ = io.lockAll()) {
                    if (!voter.isHung()) {
                        voter.detach(Objects.requireNonNullElse(voter.failure, io.invalid("it is being reconnected")));
                        ledger.flushes.reopen(voter);
                    }
                }
            }
            if (voter.isAttached || voter.isHung() || !ledger.all().contains(voter)) {
                return;
            }
            admit(List.of(candidate(Arrival.open(io, voter, true).requireOpen())));
        } catch (BlockException e) {
            voter.detach(e);
        } finally {
            changing.release();
        }
    }

    /// Checks some children while requests continue, and stops those only to carry out the decisions.
    private void admit(List<Candidate> candidates) throws BlockException {
        ContentCheck check = enrolment.check(candidates, false);
        try (var _ = io.lockAll()) {
            enrolment.admit(
                    candidates.stream()
                            .filter(it -> ledger.all().contains(it.voter()))
                            .toList(),
                    check);
        }
    }

    /// Adds a child, which has no vote until it has been compared with the others.
    ///
    /// @param replaced the child whose place it takes once it has been filled, or null to append it as a member
    public Voter add(ChildSource source, @Nullable Voter replaced) throws BlockException {
        Voter voter = new Voter(source);
        voter.replaces = replaced;
        voter.former = replaced == null ? List.of() : formerImages(replaced, source);
        voter.isAdded = replaced != null && replaced.isAdded;
        return add(voter);
    }

    Voter add(Voter voter) throws BlockException {
        if (io.settings.blkverify()) {
            throw new BlockException(Kind.INVALID, "Cannot add a child to a quorum in blkverify mode");
        }
        Voter replaced = voter.replaces;
        changing.acquireUninterruptibly();
        try {
            Arrival arrival = Arrival.open(io, voter, !voter.isMember()).requireOpen();
            List<Voter> before = ledger.all();
            List<Voter> more = new ArrayList<>(before);
            more.add(replaced == null ? more.size() : more.indexOf(replaced) + 1, voter);
            checkCount(more.size());
            checkNames(more);
            try (var _ = io.lockAll()) {
                try {
                    ledger.setChildren(more);
                    boolean needsStates = ledger.voters().size() == 2 && io.settings.writes();
                    for (Voter other : before) {
                        if (needsStates && other.isAttached && other.copy == null && store.givesCopyTo(other)) {
                            store.setCopy(other, Arrival.reexamine(io, other).copy());
                            store.start();
                        }
                    }
                    boolean isGiven = !voter.isMember() || (voter.source.isOwned() && arrival.size() == ledger.size());
                    Candidate child = candidate(arrival);
                    List<Candidate> added = List.of(isGiven ? child.as(Admission.REPLACEMENT) : child);
                    enrolment.admit(added, enrolment.check(added, false));
                    // QEMU accepts a child with other data, which then stays offline here.
                    BlockException obstacle = voter.offline;
                    if (obstacle != null && !voter.isAttached && admission(voter) != Admission.STRANGER) {
                        throw obstacle;
                    }
                } catch (BlockException e) {
                    forget(voter, e);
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

    /// Runs a change of the children while no request and no other change is in flight.
    void change(IoAction<BlockException> change) throws BlockException {
        changing.acquireUninterruptibly();
        try (var _ = io.lockAll()) {
            change.run();
        } finally {
            changing.release();
        }
    }

    /// Connects to a working export again, which shows its present size. Requests wait meanwhile.
    void reopen(Voter voter) throws BlockException {
        change(() -> {
            var _ = io.flush(List.of(voter), 0);
            if (voter.isWorking() && !voter.isHung()) {
                voter.detach(io.invalid("it is being reconnected"));
                Stream.ofNullable(voter.copy).forEach(it -> it.offline = voter.offline);
                ledger.flushes.reopen(voter);
                List<Candidate> found =
                        List.of(candidate(Arrival.open(io, voter, true).requireOpen()));
                enrolment.admit(found, enrolment.check(found, false));
            }
        });
    }

    /// Takes a child out, unless it has the only copy of a write. The caller closes it.
    ///
    /// @param keepsPlace whether it stays as a missing child without any data
    public void remove(Voter voter, boolean keepsPlace) throws BlockException {
        change(() -> {
            if (!keepsPlace && voter.isMember() && ledger.members().size() <= io.settings.threshold()) {
                throw new BlockException(
                        Kind.INVALID,
                        "The number of children cannot be lower than the vote threshold %d"
                                .formatted(io.settings.threshold()));
            }
            if (ledger.all().stream().anyMatch(it -> voter.equals(it.replaces))) {
                throw io.invalid(
                        "cannot remove %s while it is being replaced; remove the new child first".formatted(voter));
            }
            checkRemovable(voter);
            if (!voter.isWriteOnly()) {
                // Its own state file must show that it has left, in case it is named again.
                retire(voter);
                store.refresh();
            }
            takeOut(voter, keepsPlace);
        });
    }

    /// Makes the new child of a replacement a member, and takes out the old one. The caller closes that.
    ///
    /// The former members must store the new ones first. Otherwise a server that has been taken over could reach
    /// its threshold with the new child, which its successor does not know.
    public void swap(Voter old, Voter next) throws BlockException {
        change(() -> {
            checkRemovable(old);
            try {
                ledger.mark(() -> old.isLeaving = true);
                store.storeMarks();
            } catch (BlockException e) {
                ledger.mark(() -> old.isLeaving = false);
                throw e;
            }
            ledger.update(() -> {
                drop(old);
                next.replaces = null;
            });
            takeOut(old, false);
        });
    }

    /// Removes a child from the ledger, which has stored that it leaves. [#takeOut] must follow.
    void drop(Voter voter) {
        retire(voter);
        ledger.setChildren(ledger.all().stream().filter(it -> !it.equals(voter)).toList());
    }

    /// Returns the images that have had the place which a new child is to take.
    private static List<ChildImage> formerImages(Voter old, ChildSource next) {
        List<ChildImage> former = new ArrayList<>(old.imagesOfPlace());
        former.removeIf(it -> it.place().equals(Voter.placeOf(next)));
        if (former.size() > FORMER_MAX) {
            // A start command that was never edited has the first.
            former.remove(1);
        }
        return List.copyOf(former);
    }

    void checkRemovable(Voter voter) throws BlockException {
        if (!voter.isWriteOnly() && ledger.all().size() > 1 && ledger.voters().size() == 1) {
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
    }

    /// Records that a child misses all further writes, and that none of its data counts.
    private void retire(Voter voter) {
        ledger.update(() -> {
            ledger.discardContents(voter);
            ledger.diverge();
            if (ledger.all().stream().noneMatch(it -> !it.equals(voter) && it.image.isSame(voter.image))) {
                ledger.exclude(voter.image);
            }
        });
    }

    void takeOut(Voter voter, boolean keepsPlace) {
        forget(voter, io.invalid(voter + " has been removed"));
        ledger.setChildren(ledger.all().stream()
                .filter(it -> keepsPlace || !it.equals(voter))
                .toList());
        ledger.mark(() -> {});
        store.refresh();
        store.linkServerFile();
        store.dropChecksumsIfEncrypted();
    }

    private void forget(Voter voter, BlockException cause) {
        voter.detach(cause);
        store.setCopy(voter, null);
        enrolment.decisions.remove(voter);
    }

    /// Returns the ranges that only one child of several is known to have.
    public RangeSet uniqueRanges(Voter voter) {
        return voter.isWriteOnly() || !io.isRedundant()
                ? new RangeSet()
                : ledger.heldOnlyBy(voter, RangeSet.of(0, ledger.size()));
    }

    /// Follows the children that a job has redirected, and sets those aside that have reconnected. If a request needs
    /// one of those, it checks them first. The caller holds no range lock.
    ///
    /// @return whether a child still awaits its check
    public boolean followChildren() throws BlockException {
        for (Voter voter : ledger.all()) {
            if (hasNewDevice(voter)) {
                try (var _ = io.lockAll()) {
                    follow(voter);
                }
            } else if (voter.hasReconnected()) {
                try (var _ = io.lockAll()) {
                    if (voter.hasReconnected()) {
                        ledger.flushes.reopen(voter);
                        voter.detach(unchecked);
                        Stream.ofNullable(voter.copy).forEach(it -> it.offline = unchecked);
                    }
                }
            }
        }
        if (hasReturned() && !canServe()) {
            admitReturned();
        }
        return hasReturned();
    }

    private boolean hasNewDevice(Voter voter) {
        return voter.isRedirected()
                || (mirrored != null && voter.gate().device().equals(mirrored));
    }

    /// Whether all children work, and [#followChildren] has nothing to do. It does not block.
    public boolean isSteady() {
        for (Voter voter : ledger.all()) {
            if (!voter.isWorking() || hasNewDevice(voter) || voter.hasReconnected()) {
                return false;
            }
        }
        return true;
    }

    private boolean hasReturned() {
        for (Voter voter : ledger.all()) {
            if (unchecked.equals(voter.offline)) {
                return true;
            }
        }
        return false;
    }

    /// Whether the children that work can complete any request, and would show a takeover as well as the others.
    private boolean canServe() {
        List<Voter> working = ledger.working().stream()
                .filter(it -> it.isMember() && it.isInTouch())
                .toList();
        boolean awaitsState = ledger.voters().stream().anyMatch(it -> it.copy != null && unchecked.equals(it.offline));
        List<Voter> witnesses =
                working.stream().filter(it -> it.copy != null || !awaitsState).toList();
        return io.reachThreshold(witnesses)
                && ledger.missedBy(working::contains, RangeSet.of(0, ledger.size()))
                        .isEmpty();
    }

    /// Checks and admits the children that have reconnected. The caller holds no range lock.
    public void admitReturned() throws BlockException {
        checking.acquireUninterruptibly();
        List<Voter> children =
                ledger.all().stream().filter(it -> unchecked.equals(it.offline)).toList();
        try {
            List<Candidate> candidates = new ArrayList<>();
            for (Voter voter : children) {
                try {
                    candidates.add(candidate(Arrival.reexamine(io, voter)));
                } catch (BlockException e) {
                    voter.detach(e);
                }
            }
            if (!candidates.isEmpty()) {
                admit(candidates);
            }
        } finally {
            checking.release();
        }
    }

    /// Follows the children whose file a job has replaced below a filter, as the commit of a COLO secondary does.
    /// Their gates do not show that.
    public void followFiles() throws BlockException {
        for (Voter voter : ledger.voters()) {
            boolean isLocal = voter.isReady() && voter.source.file() != null;
            if (isLocal && !Voter.placeOf(voter.source).equals(voter.image.place())) {
                try (var _ = io.lockAll()) {
                    follow(voter);
                }
            }
        }
    }

    private void follow(Voter voter) throws BlockException {
        if (voter.gate().device().equals(mirrored)) {
            mirrored = null;
            voter.faults.set(0);
            voter.attach(voter.reconnections());
            ledger.setDamaged(voter, 0, ledger.size(), false);
            io.flush(List.of(voter), 0)
                    .succeeded()
                    .forEach(it -> ledger.makeCurrent(it, RangeSet.of(0, ledger.size()), () -> true));
        }
        Arrival target = Arrival.reexamine(io, voter);
        if (!voter.wasAdmitted || !voter.image.isSame(target.image())) {
            ledger.mark(() -> ledger.admit(voter, target.image()));
            store.storeMarks();
            store.setCopy(voter, null);
            store.setCopy(voter, store.givesCopyTo(voter) ? target.copy() : null);
            store.start();
        }
        store.storeMarks();
        voter.use(voter.child());
    }

    /// Closes the children and the state. An export is closed last, because its connection also carries its state.
    ///
    /// @param isClean whether all writes are flushed, so that a clean stop is recorded
    public void close(boolean isClean) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        List<Voter> remote = ledger.all().stream()
                .filter(it -> it.source.file() == null && it.copy != null)
                .toList();
        for (Voter voter : ledger.all()) {
            boolean isDated = isClean && voter.isAttached && !voter.isHung() && voter.disconnection() == null;
            // The state file beside a child that has timed out stays a suspect.
            BlockException cause = voter.offline;
            voter.detach(cause != null && voter.isOverdue() ? cause : io.invalid("it is closed"));
            attempts.make(() -> {
                if (voter.source.file() == null && isDated && !voter.source.hasFormat()) {
                    recordModificationTime(voter);
                }
                if (!remote.contains(voter) && voter.source.close() && isDated && voter.source.file() != null) {
                    recordModificationTime(voter);
                }
            });
        }
        if (isClean) {
            store.storeStop();
        }
        store.close();
        io.checksums.close();
        remote.forEach(voter -> attempts.make(voter.source::close));
        attempts.finish();
    }

    private void recordModificationTime(Voter voter) {
        ImageSite site = voter.site;
        try {
            if (site != null) {
                voter.probe(io.settings.ioTimeout(), () -> {
                    // Without the sync, a power failure could bring an older time back.
                    FileVersion found = site.inspect(true).version();
                    if (voter.image.version().hasIdentityOf(found)) {
                        voter.image = new ChildImage(voter.image.place(), found);
                    }
                });
            }
        } catch (BlockException _) {
            // The next start checks the child instead.
        }
    }

    private void checkCount(int count) throws BlockException {
        if (io.settings.threshold() < 1 || io.settings.threshold() > count) {
            throw io.invalid("the vote threshold is %d, but must be between 1 and the number of children (%d)"
                    .formatted(io.settings.threshold(), count));
        } else if (count > CHILDREN_MAX) {
            throw io.invalid("a quorum can have at most %d children".formatted(CHILDREN_MAX));
        }
    }

    /// Fails if two of some children are one file or export, which would give one copy two votes. Their locks keep only
    /// a quorum that writes from naming a file twice.
    public void checkDistinct(List<Voter> children, Predicate<Voter> isChecked) throws BlockException {
        for (Voter voter : children.stream().filter(isChecked).toList()) {
            for (Voter other : children) {
                if (!other.equals(voter) && voter.hasStorageOf(other)) {
                    throw io.invalid(
                            "the children %s and %s are the same image. Correct the name of one, or omit it and adjust the threshold"
                                    .formatted(voter, other));
                }
            }
        }
    }

    private void checkNames(List<Voter> children) throws BlockException {
        if (children.stream().map(it -> it.child().node()).distinct().count() != children.size()) {
            throw io.invalid("two children have the same name");
        }
    }
}
