package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateExtension;
import dev.lockstep.block.quorum.state.StateExtension.Succession;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Fills the [Ledger] of a quorum that is being opened from the state files.
final class Recovery {
    private final ChildIo io;
    private final Ledger ledger;
    private final Lineup lineup;

    /// The members that are not write-only.
    private final List<Arrival> arrivals;

    /// The new child of an interrupted replacement or addition, if any.
    private final List<Arrival> successors;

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

    /// @param found the children that are not write-only
    Recovery(ChildIo io, Lineup lineup, List<Arrival> found) throws BlockException {
        this.io = io;
        this.lineup = lineup;
        arrivals = found.stream().filter(it -> it.voter().isMember()).toList();
        successors = found.stream().filter(it -> !it.voter().isMember()).toList();
        ledger = io.ledger;
        open = arrivals.stream().filter(Arrival::isOpen).toList();
        String name = io.settings.preferred();
        preferred = open.stream()
                .filter(it -> name != null && it.voter().isCalled(name))
                .findFirst()
                .orElse(null);
        found.forEach(it -> files.add(it.state()));
        files.addAll(lineup.witnesses);
        StateCopy named = io.store.named;
        if (named != null) {
            files.add(lineup.contents);
            io.store.server.id = lineup.contents.self() == 0 ? io.store.server.id : lineup.contents.self();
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
        } else if (lineup.file != null && lineup.copy != null && isOfThisQuorum(lineup.contents.record())) {
            // A state that was left behind describes an earlier time, although it lists more of the children.
            files.removeIf(it -> isLeftBehind(it.record(), Objects.requireNonNull(lineup.contents.record())));
            io.store.server.adopt(lineup.file, lineup.copy);
            io.store.server.id = lineup.contents.self();
            // If all children have a state, they may have been restored together, and this one would condemn them.
            if (arrivals.stream().anyMatch(it -> it.state().record() == null)) {
                files.add(lineup.contents);
            }
        }
    }

    /// Whether the record in the server's file describes these children, and not earlier ones with their names.
    private boolean isOfThisQuorum(@Nullable StateRecord record) {
        if (record == null || listed(record) == 0) {
            return false;
        }
        List<UUID> quorums = files.stream()
                .flatMap(it -> Stream.ofNullable(it.record()))
                .map(StateRecord::quorum)
                .toList();
        if (!quorums.isEmpty()) {
            return quorums.contains(record.quorum())
                    || files.stream().anyMatch(it -> isLeftBehind(it.record(), record));
        }
        // Exports without an identity show only their lengths. A record without missed writes is no loss.
        return record.children().stream()
                .anyMatch(entry -> !entry.missed().isEmpty()
                        || open.stream().anyMatch(it -> entry.image().isSame(it.image()) && it.size() == entry.length())
                        || open.stream()
                                .anyMatch(it -> entry.image()
                                        .version()
                                        .hasIdentityOf(it.image().version())));
    }

    /// Whether this host has begun a new record for a majority without a state, while the child with the old one was
    /// missing.
    private boolean isLeftBehind(@Nullable StateRecord old, StateRecord servers) {
        return old != null
                && !old.quorum().equals(servers.quorum())
                && io.settings.isMajorityOf(arrivals.size())
                && open.stream()
                                .filter(it -> it.copy() == null && servers.lists(it.image()))
                                .count()
                        >= io.settings.threshold()
                && servers.children().stream().anyMatch(it -> !it.wasAdmitted());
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
    /// @return whether another host may have written a majority without a trace in the states that were found
    boolean run() throws BlockException {
        List<StateRecord> records = files.stream()
                .flatMap(it -> Stream.ofNullable(it.record()))
                .sorted(Comparator.comparingLong(StateRecord::sequence).reversed())
                .toList();
        if (records.isEmpty()) {
            checkFirstStart();
            ledger.setSize(commonSize());
            ledger.checks.load(StateExtension.NONE, ledger.size());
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
        ledger.checks.load(record.extension(), record.size());
        io.store.resume(record, records.getFirst().sequence(), isComplete && listed(record) == 0);
        ledger.unsettle(record.unsettled());
        if (open.stream().anyMatch(it -> QuorumSize.isFixed(it.voter()))) {
            ledger.unsettle(RangeSet.of(record.size(), ledger.size()));
        }
        if (record.inUse()) {
            recoverFromCrash(record, known);
        }
        warnIfMinorityIsUnseen(record);
        long stateless =
                arrivals.stream().filter(it -> it.state().record() == null).count();
        boolean mayBeBypassed = io.store.named == null
                && io.settings.isMajorityOf(arrivals.size())
                && stateless >= io.settings.threshold();
        if (mayBeBypassed || (io.store.named == null && stateless == arrivals.size())) {
            ledger.bitmaps.markAll();
        }
        return mayBeBypassed;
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

    /// Warns if children that reach the threshold on their own may have a newer state that is out of reach.
    private void warnIfMinorityIsUnseen(StateRecord record) {
        StateRecord servers = io.store.server.copy == null ? null : lineup.contents.record();
        // The server's file has seen every run on this host.
        boolean hasThirdRecord = servers != null && servers.baseline().equals(record.baseline());
        // An image with its recorded time has no newer writes.
        List<Voter> unseen = arrivals.stream()
                .filter(it -> it.lacksState() && (!it.isOpen() || link(it) != Link.UNCHANGED))
                .map(Arrival::voter)
                .filter(it -> !hasThirdRecord || it.source.file() == null)
                .toList();
        if (unseen.size() >= io.settings.threshold()
                && !io.settings.isMajorityOf(arrivals.size())
                && io.store.named == null) {
            unseen.forEach(it -> it.mayBeAhead = true);
            ChildIo.LOG.warn(
                    "{} may serve old data: the state beside {} is missing, and only it would show newer writes there",
                    io.description(),
                    unseen);
        }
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
            if (rivals.stream().allMatch(it -> record.supersedes(it, isMajority) || hasSeen(record, it))) {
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

    /// Whether a record knows all that another describes. The server's own file describes no more than the children
    /// had at the time, so it is obsolete once they have all stored a later record.
    private boolean hasSeen(StateRecord record, StateRecord other) {
        boolean isObsolete = other.equals(lineup.contents.record())
                && other.quorum().equals(record.quorum())
                && record.children().stream()
                        .allMatch(it -> StateRecord.starts(it.stored()) > StateRecord.starts(other.sequence()));
        return isObsolete || files.stream().anyMatch(it -> other.equals(it.record()) && record.hasSeen(it));
    }

    /// Gives each child the entry that resembles it most. Their order decides if nothing else does.
    private void assignEntries(StateRecord record) {
        record Match(Arrival child, StateRecord.Entry entry) {}
        List<Match> matches = new ArrayList<>();
        for (Arrival child :
                Stream.concat(arrivals.stream(), successors.stream()).toList()) {
            for (StateRecord.Entry entry : record.children()) {
                Succession origin = record.extension().successionOf(entry.id());
                boolean isBeingFilled = origin != null && origin.replaces() != 0;
                // Only members take an entry by their order.
                if ((child.voter().isMember() && !isBeingFilled) || resemblance(child, entry) > 1) {
                    matches.add(new Match(child, entry));
                }
            }
        }
        matches.sort(Comparator.comparingInt(
                it -> -2 * resemblance(it.child, it.entry) - (hasLeft(record, it.entry) ? 0 : 1)));
        while (!matches.isEmpty()) {
            Match best = matches.getFirst();
            matches.removeIf(it -> it.child.equals(best.child) || it.entry.equals(best.entry));
            best.child.voter().load(best.entry);
            Succession origin = record.extension().successionOf(best.entry.id());
            best.child.voter().former = origin == null ? List.of() : origin.former();
            best.child.voter().isAdded = origin != null;
            best.child.voter().copy = best.entry.hasCopy()
                            && (io.store.named == null
                                    || best.child.voter().source.file() == null)
                    ? best.child.copy()
                    : null;
        }
        if (record.memberCount() > arrivals.size() || record.children().size() > arrivals.size() + successors.size()) {
            // The children that are left out miss all writes from now on.
            ledger.diverge();
        }
    }

    /// Whether an entry is that of a child whose removal a crash has interrupted.
    private static boolean hasLeft(StateRecord record, StateRecord.Entry entry) {
        return record.excluded().contains(entry.image().digest());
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

    /// Returns the size at a first start. Blank children have no say, and block devices and exports may be larger.
    private long commonSize() throws BlockException {
        boolean areBlank = open.stream().allMatch(Arrival::isBlank);
        List<Arrival> sized =
                open.stream().filter(it -> areBlank || !it.isBlank()).toList();
        long first = ledger.all().getFirst().gate().size();
        long least = sized.stream().mapToLong(Arrival::size).min().orElse(first);
        if (sized.stream().anyMatch(it -> it.exceeds(least))
                || open.stream().anyMatch(it -> it.size() < least && QuorumSize.isFixed(it.voter()))) {
            throw unequalSizes();
        }
        return least;
    }

    /// Fails at a first start if half of the children have data and are larger, so that the smallest may be truncated.
    void checkLargerChildren(List<Candidate> found) throws BlockException {
        long larger = found.stream()
                .filter(it -> it.arrival().size() > ledger.size()
                        && !it.arrival().isBlank()
                        && it.evidence().hasData())
                .count();
        if (chosen == null && larger > (arrivals.size() - 1) / 2) {
            throw unequalSizes();
        }
    }

    private BlockException unequalSizes() {
        return io.invalid(
                "the children differ in size: %s. Check their names, and enlarge any that is blank and too small"
                        .formatted(open.stream()
                                .map(it -> it.voter().gate().description() + " has " + it.size() + " bytes")
                                .collect(Collectors.joining(", "))));
    }

    /// Returns the recorded size, unless another program has resized all children, or a crash has interrupted a growth.
    private long size(StateRecord record, List<Arrival> known) {
        boolean areEqual = open.size() == arrivals.size()
                && open.stream().map(Arrival::size).distinct().count() == 1;
        boolean haveSurplus = open.stream().allMatch(it -> QuorumSize.isFixed(it.voter()))
                && open.stream().anyMatch(it -> it.size() == it.voter().length || link(it) == Link.NONE);
        if (areEqual
                && !haveSurplus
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
