package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Fills the [Ledger] of a quorum that is being opened from the state files.
final class Recovery {
    private final ChildIo io;
    private final Ledger ledger;
    private final List<Arrival> arrivals;
    private final List<Arrival> open;
    private final List<StateCopy.Contents> files = new ArrayList<>();

    /// The child that the operator has chosen; null unless it is open.
    final @Nullable Arrival preferred;

    /// The record that the quorum continues; null if none was found.
    private @Nullable StateRecord chosen;

    /// Whether the operator's choice has decided between records that contradict each other.
    boolean isSplitBrain;

    /// Whether all children have new names or identities, while the named state has stayed with them.
    private boolean isRenamed;

    /// @param arrivals the children that are not write-only
    Recovery(ChildIo io, List<Arrival> arrivals) throws BlockException {
        this.io = io;
        this.arrivals = arrivals;
        ledger = io.ledger;
        open = arrivals.stream().filter(Arrival::isOpen).toList();
        String name = io.settings.preferred();
        preferred = open.stream()
                .filter(it -> name != null && it.voter().isCalled(name))
                .findFirst()
                .orElse(null);
        arrivals.forEach(it -> files.add(it.state()));
        StateCopy named = io.store.named;
        if (named != null) {
            files.add(Arrival.readState(io, named));
            StateRecord record = files.getLast().record();
            if (record != null
                    && name == null
                    && open.stream()
                            .noneMatch(it -> record.lists(it.image()) || hasMovedWith(named, it.image(), record))
                    && record.children().stream().anyMatch(it -> !it.missed().isEmpty())) {
                throw io.invalid(
                        ("%s records missed writes of other images: %s. Check the names. If the children are those "
                                        + "images, keep the one that is up to date with `lockstep quorum verify --repair --prefer CHILD`")
                                .formatted(named, record.children()));
            }
        }
    }

    /// Whether an image has the place or the time of a recorded one, or has its name and is nearer to the state file.
    private static boolean hasMovedWith(StateCopy state, ChildImage image, StateRecord record) {
        Path file = Path.of(state.toString()).toAbsolutePath();
        char[] path = file.normalize().toString().toCharArray();
        return record.children().stream()
                .map(StateRecord.Entry::image)
                .anyMatch(it -> it.place().equals(image.place())
                        || it.version().hasTimeOf(image.version())
                        || (it.hasFileNameOf(image)
                                && Arrays.mismatch(path, image.place().toCharArray())
                                        > Arrays.mismatch(path, it.place().toCharArray())));
    }

    /// Returns the record that the quorum continues, which is empty at a first start.
    StateRecord record() {
        return chosen == null ? io.store.last() : chosen;
    }

    /// Returns what connects an open child with its entry.
    Link link(Arrival arrival) {
        if (chosen == null) {
            // A program vouches for the children that it hands over.
            return arrival.voter().source.isOwned() ? Link.IDENTIFIED : Link.UNRECORDED;
        }
        return isRenamed ? Link.COPIED : Candidate.link(ledger, arrival);
    }

    /// Returns the open children that nothing shows to be exchanged or modified.
    List<Arrival> intact() {
        return open.stream().filter(it -> link(it).isIntact()).toList();
    }

    /// Gives each child the image and the ranges that are recorded for it, and sets the size.
    ///
    /// @return whether a majority may have been written without the state
    boolean run() throws BlockException {
        List<StateRecord> records = files.stream()
                .flatMap(it -> Stream.ofNullable(it.record()))
                .sorted(Comparator.comparingLong(StateRecord::sequence).reversed())
                .toList();
        if (records.isEmpty()) {
            checkFirstStart();
            ledger.setSize(commonSize());
            return false;
        }
        StateRecord record = choose(records);
        chosen = record;
        ledger.load(record);
        assignEntries(record);
        boolean isComplete = open.size() == arrivals.size();
        isRenamed = io.store.named != null
                && isComplete
                && open.stream().allMatch(it -> link(it) == Link.NONE && !ledger.isExcluded(it.image()));
        isSplitBrain |= io.store.named != null && listed(record) == 0 && preferred != null;
        List<Arrival> known = intact().isEmpty()
                ? open.stream().filter(it -> link(it) != Link.NONE).toList()
                : intact();
        ledger.setSize(size(record, known));
        if (preferred != null && record.lists(preferred.image()) && preferred.exceeds(ledger.size())) {
            RangeSet added = RangeSet.of(ledger.size(), preferred.size());
            ledger.setSize(preferred.size());
            arrivals.stream().filter(it -> !it.equals(preferred)).forEach(it -> ledger.miss(it.voter(), added));
        }
        io.store.resume(record, records.getFirst().sequence(), isComplete && listed(record) == 0);
        ledger.unsettle(record.unsettled());
        if (open.stream().anyMatch(it -> QuorumSize.isFixed(it.voter()))) {
            ledger.unsettle(RangeSet.of(record.size(), ledger.size()));
        }
        if (record.inUse()) {
            recoverFromCrash(record, known);
        }
        return mayBeStale();
    }

    /// A missing child cannot be compared, so only the operator can tell a first start from a wrong `state`.
    private void checkFirstStart() throws BlockException {
        List<BlockException> missing = arrivals.stream()
                .filter(it -> !it.voter().source.isReplica())
                .flatMap(it -> Stream.ofNullable(it.failure()))
                .toList();
        if (missing.size() < io.settings.threshold() || preferred != null) {
            return;
        }
        if (io.store.named != null) {
            throw io.invalid(
                    ("cannot open: no state was found, and a missing child may have newer data (%s). Check the option `state`, "
                                    + "or bring that child back. To continue without it, run `lockstep quorum verify --repair --prefer CHILD` once")
                            .formatted(missing.getFirst().getMessage()));
        }
        // A quorum that is only read never has a state, and must still start without a child.
        if (io.settings.keepsState() && !open.stream().allMatch(Arrival::isBlank)) {
            arrivals.forEach(it -> it.voter().mayBeAhead = !it.isOpen());
            ChildIo.LOG.warn(
                    "{} may serve old data: it has found no state, and a child is missing. If it was written before, check the option `state`",
                    io.description());
        }
    }

    /// Finds out whether a majority could have stored a newer record in files that are all unreachable.
    private boolean mayBeStale() {
        List<Arrival> stateless = arrivals.stream().filter(Arrival::lacksState).toList();
        if (io.settings.isMajorityOf(arrivals.size())) {
            return stateless.size() >= io.store.requiredCopies(io.store.copies().size());
        }
        // An image with its recorded time has no newer writes.
        List<Voter> unseen = stateless.stream()
                .filter(it -> !it.isOpen() || link(it) != Link.UNCHANGED)
                .map(Arrival::voter)
                .toList();
        if (unseen.size() >= io.settings.threshold() && io.store.named == null) {
            unseen.forEach(it -> it.mayBeAhead = true);
            ChildIo.LOG.warn(
                    "{} may serve old data: the state beside {} is missing, and only it would show newer writes there",
                    io.description(),
                    unseen);
        }
        return false;
    }

    private long listed(StateRecord record) {
        return open.stream().filter(it -> record.lists(it.image())).count();
    }

    /// Returns the newest record of the quorum to which most of the children belong.
    ///
    /// @param records the newest first
    private StateRecord choose(List<StateRecord> records) throws BlockException {
        long most = records.stream().mapToLong(this::listed).max().orElseThrow();
        List<UUID> quorums = records.stream()
                .filter(it -> listed(it) == most)
                .map(StateRecord::quorum)
                .distinct()
                .toList();
        List<StateRecord> rivals =
                records.stream().filter(it -> quorums.contains(it.quorum())).toList();
        boolean areRelated = quorums.size() == 1 || most == 0 || most > open.size() / 2;
        for (StateRecord record : areRelated ? rivals : List.<StateRecord>of()) {
            boolean isMajority = quorums.size() == 1 && io.settings.isMajorityOf(arrivals.size());
            if (rivals.stream().allMatch(it -> record.supersedes(it, isMajority))) {
                return record;
            }
        }
        StateRecord own = preferred == null ? null : preferred.state().record();
        if (own != null) {
            isSplitBrain = true;
            // The choice must still hold if only some files receive it.
            var latest = rivals.stream()
                    .flatMap(it -> it.history().reversed().stream().limit(1));
            return own.withHistory(Stream.concat(latest, own.history().stream()).toList());
        }
        if (open.stream().allMatch(Arrival::isBlank)) {
            return records.getFirst();
        }
        String origin = areRelated
                ? ""
                : "the children belong to different quorums. Check their names. If those are right, this is a ";
        throw io.invalid(origin
                + ("split brain: the children %s have been written separately, and each may have writes that the others lack. "
                                + "Copy what you need, and then choose the data to keep with `lockstep quorum verify --repair --prefer CHILD`")
                        .formatted(ledger.voters()));
    }

    /// Gives each child the entry that resembles it most. Their order decides if nothing else does.
    private void assignEntries(StateRecord record) {
        record Match(Arrival child, StateRecord.Entry entry) {}
        List<Match> matches = new ArrayList<>();
        arrivals.forEach(child -> record.children().forEach(entry -> matches.add(new Match(child, entry))));
        matches.sort(Comparator.comparingInt(it -> -resemblance(it.child, it.entry)));
        while (!matches.isEmpty()) {
            Match best = matches.getFirst();
            matches.removeIf(it -> it.child.equals(best.child) || it.entry.equals(best.entry));
            best.child.voter().load(best.entry);
            best.child.voter().copy = best.entry.hasCopy() && io.store.named == null ? best.child.copy() : null;
        }
        if (record.children().size() > arrivals.size()) {
            // The children that are left out miss all writes from now on.
            ledger.mark(() -> {});
        }
    }

    /// Each kind of evidence outweighs all that follow it.
    private static int resemblance(Arrival child, StateRecord.Entry entry) {
        ChildImage recorded = entry.image();
        ChildImage found = child.image();
        return (recorded.version().hasIdentityOf(found.version()) ? 16 : 0)
                + (entry.id() != 0 && entry.id() == child.state().self() ? 8 : 0)
                + (recorded.version().hasTimeOf(found.version()) ? 4 : 0)
                + (recorded.place().equals(found.place()) ? 2 : 0)
                + (recorded.hasFileNameOf(found) ? 1 : 0);
    }

    /// Block devices and exports may exceed the size that most children have.
    private long commonSize() throws BlockException {
        long first = ledger.all().getFirst().gate().size();
        long least = open.stream().mapToLong(Arrival::size).min().orElse(first);
        long larger = open.stream().filter(it -> it.size() > least).count();
        if (open.stream().anyMatch(it -> it.exceeds(least)) || larger > (arrivals.size() - 1) / 2) {
            throw io.invalid("the children differ in size: %s; replace a truncated child with a copy of an intact one"
                    .formatted(open.stream()
                            .map(it -> it.voter().gate().description() + " has " + it.size() + " bytes")
                            .collect(Collectors.joining(", "))));
        }
        return least;
    }

    /// After a crash, the record and each file may or may not show the latest growth.
    private long size(StateRecord record, List<Arrival> known) {
        if (open.size() == arrivals.size()
                && open.stream().map(Arrival::size).distinct().count() == 1
                && (known.size() == open.size() || open.getFirst().size() > record.size())) {
            return open.getFirst().size();
        }
        List<Arrival> growing = known.stream()
                .filter(it -> record.inUse() && !QuorumSize.isFixed(it.voter()))
                .toList();
        long longest = growing.stream().mapToLong(Arrival::size).max().orElse(record.size());
        if (growing.size() < known.size()) {
            // A device or an export still has the end of the disk, even if the files have been truncated.
            return Math.max(longest, record.size());
        }
        // A flush would have made the length of a current child durable, so a tail that it lacks was never flushed.
        boolean isTailUnflushed =
                growing.stream().anyMatch(it -> !it.voter().missed.intersects(longest, record.size()));
        return known.size() == arrivals.size() || (isTailUnflushed && known.size() >= io.settings.threshold())
                ? longest
                : Math.max(longest, record.size());
    }

    private void recoverFromCrash(StateRecord record, List<Arrival> known) {
        List<RangeSet> bitmaps = files.stream()
                .filter(it -> it.record() != null && it.record().baseline().equals(record.baseline()))
                .flatMap(it -> Stream.ofNullable(it.marked()))
                .toList();
        (bitmaps.isEmpty() ? List.of(RangeSet.of(0, ledger.size())) : bitmaps).forEach(ledger::unsettle);
        known.forEach(it -> ledger.unsettle(RangeSet.of(it.size(), ledger.size())));
        // If only the process has ended, its last writes are still not durable.
        open.forEach(it -> it.voter().unflushed.getFirst().addAll(ledger.unsettled(0, ledger.size())));
    }
}
