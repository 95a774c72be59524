package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.RangeSet;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.UUID;
import java.util.function.BiPredicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Fills the [Ledger] of a quorum that is being opened from the state files.
final class Recovery {
    private final ChildIo io;
    private final Ledger ledger;
    private final List<Arrival> arrivals;
    private final List<Arrival> open;
    private final List<StateCopy.Contents> files = new ArrayList<>();

    /// The child whose state the operator has chosen after a split brain.
    private @Nullable Arrival survivor;

    /// @param arrivals the children that are not write-only
    Recovery(ChildIo io, List<Arrival> arrivals) throws BlockException {
        this.io = io;
        this.arrivals = arrivals;
        ledger = io.ledger;
        open = arrivals.stream().filter(Arrival::isOpen).toList();
        arrivals.forEach(it -> files.add(it.state()));
        StateCopy named = io.store.named;
        if (named != null) {
            files.add(Arrival.readState(io, named));
            StateRecord record = files.getLast().record();
            if (files.getLast().isOtherFile()) {
                throw io.invalid("%s is not a state file; name another file with `state`".formatted(named));
            }
            if (record != null
                    && io.settings.preferred() == null
                    && open.stream().noneMatch(it -> it.isListedIn(record) || hasMovedWith(named, it.image(), record))
                    && record.children().stream().anyMatch(it -> !it.missed().isEmpty())) {
                throw io.invalid(
                        ("%s records missed writes of other images: %s. Check the names. If the children are those "
                                        + "images, keep the one that is up to date with `lockstep quorum verify --repair --prefer CHILD`")
                                .formatted(
                                        named,
                                        record.children().stream()
                                                .map(it -> it.image().place()
                                                        + (it.missed().isEmpty() ? " (up to date)" : " (outdated)"))
                                                .toList()));
            }
        }
    }

    /// Whether an image has the place or the time of a recorded one, or has its name and is nearer to the state file.
    private static boolean hasMovedWith(StateCopy state, Voter.Image image, StateRecord record) {
        char[] path = state.path.toAbsolutePath().normalize().toString().toCharArray();
        return record.children().stream()
                .map(StateRecord.Entry::image)
                .anyMatch(it -> it.place().equals(image.place())
                        || it.hasTimeOf(image)
                        || (it.hasFileNameOf(image)
                                && Arrays.mismatch(path, image.place().toCharArray())
                                        > Arrays.mismatch(path, it.place().toCharArray())));
    }

    boolean hasRecord() {
        return files.stream().anyMatch(it -> it.record() != null);
    }

    /// Whether the other children's own state files are to be ignored.
    boolean hasResolvedSplitBrain() {
        return survivor != null;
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
            ledger.setSize(commonSize(open));
            open.forEach(this::adopt);
            return false;
        }
        StateRecord record = choose(records);
        checkNotRemoved(record);
        ledger.update(() -> ledger.removed.addAll(record.removed()));
        assignEntries(record);
        ledger.fingerprints.load(record.fingerprints());
        ledger.fingerprints.forget(it -> record.inUse() && it.kind() == Fingerprints.Kind.RECENT);
        if (io.store.named != null && listed(record) == 0 && preferredChild() != null) {
            survivor = preferredChild();
            Stream.ofNullable(survivor).forEach(it -> it.voter().missed.clear());
        }
        List<Arrival> known =
                open.stream().filter(it -> it.voter().image.matches(it.image())).toList();
        if (known.isEmpty()
                && (open.size() == arrivals.size()
                        || open.stream().allMatch(it -> it.voter().image.hasTimeOf(it.image())))) {
            adoptAll();
        } else {
            ledger.setSize(size(record, known));
            if (open.size() == arrivals.size() && known.stream().allMatch(Arrival::isAnonymous)) {
                // The files may have been copied, while the exports have stayed.
                open.stream()
                        .filter(it -> !it.isListedIn(record)
                                && !it.isAnonymous()
                                && !it.isBlank()
                                && it.size() == ledger.size()
                                && resemblesEntry(it))
                        .forEach(this::adopt);
            }
        }
        Arrival kept = preferredChild();
        if (kept != null && kept.isListedIn(record) && kept.exceeds(ledger.size())) {
            RangeSet added = RangeSet.of(ledger.size(), kept.size());
            ledger.setSize(kept.size());
            arrivals.stream().filter(it -> !it.equals(kept)).forEach(it -> ledger.miss(it.voter(), added));
        }
        io.store.resume(record, records.getFirst().sequence(), open.size() == arrivals.size() && listed(record) == 0);
        ledger.unsettle(record.unsettled());
        if (known.stream().anyMatch(it -> QuorumSize.isFixed(it.voter()))) {
            ledger.unsettle(RangeSet.of(record.size(), ledger.size()));
        }
        if (record.inUse()) {
            recoverFromCrash(record, known);
        }
        for (Arrival arrival : arrivals) {
            Voter voter = arrival.voter();
            StateRecord own = arrival.state().record();
            if (survivor != null
                    && (arrival.equals(survivor)
                            || arrival.isListedIn(record)
                            || (own != null && arrival.isListedIn(own)))) {
                voter.image = arrival.image();
                voter.isChanged = false;
                voter.lastSeen = List.of();
            }
            if (survivor != null && !arrival.equals(survivor)) {
                ledger.mark(() -> voter.missed.add(0, ledger.size()));
            }
        }
        return mayBeStale();
    }

    /// Returns the child that the operator has chosen, or null unless it is open.
    private @Nullable Arrival preferredChild() {
        String name = io.settings.preferred();
        return open.stream()
                .filter(it -> name != null && it.voter().isCalled(name))
                .findFirst()
                .orElse(null);
    }

    /// A missing child cannot be compared, so only the operator can tell a first start from a wrong `state`.
    private void checkFirstStart() throws BlockException {
        List<BlockException> missing = arrivals.stream()
                .filter(it -> !it.voter().source.isReplica())
                .flatMap(it -> Stream.ofNullable(it.failure()))
                .toList();
        if (missing.size() < io.settings.threshold() || preferredChild() != null) {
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
            LoggerFactory.getLogger(QuorumDevice.class)
                    .warn(
                            "{} may serve old data: it has found no state, and a child is missing. If it was written before, check the option `state`",
                            io.description());
        }
    }

    /// Fails for the name that a quorum had before all its children were replaced, which would pass for a copy.
    private void checkNotRemoved(StateRecord record) throws BlockException {
        if (io.settings.preferred() != null
                || open.stream()
                        .noneMatch(it -> !it.isBlank()
                                && record.removed().contains(it.image().digest()))) {
            return;
        }
        StateRecord latest = record;
        // The state beside a removed child ends with its removal, and that of its successor continues.
        for (StateRecord.Entry entry : record.children()) {
            String place = entry.image().place();
            if (entry.hasCopy()
                    && arrivals.stream().noneMatch(it -> it.image().place().equals(place))) {
                StateRecord later = Arrival.readState(
                                io, new StateCopy(StateFiles.beside(Path.of(place)), io.store.decorator))
                        .record();
                if (later != null && later.quorum().equals(record.quorum()) && later.sequence() > latest.sequence()) {
                    latest = later;
                }
            }
        }
        if (listed(latest) == 0) {
            throw io.invalid(
                    ("cannot open: the children %s have been replaced, so name the current ones: %s. To return to the data "
                                    + "of a former child, run `lockstep quorum verify --repair --prefer CHILD`")
                            .formatted(
                                    ledger.voters(),
                                    latest.children().stream()
                                            .map(it -> it.image().place())
                                            .toList()));
        }
    }

    /// Finds out whether a majority could have stored a newer record in files that are all unreachable.
    private boolean mayBeStale() throws BlockException {
        List<Voter> unseen = arrivals.stream()
                .filter(it -> it.voter().copy != null && it.state().record() == null)
                .map(Arrival::voter)
                .toList();
        if (!io.settings.isMajorityOf(arrivals.size())
                && unseen.size() >= io.settings.threshold()
                && io.store.named == null) {
            unseen.forEach(it -> it.mayBeAhead = true);
            LoggerFactory.getLogger(QuorumDevice.class)
                    .warn(
                            "{} may serve old data: the state beside {} is missing, and only it would show newer writes there",
                            io.description(),
                            unseen);
        }
        if (!io.settings.isMajorityOf(arrivals.size())
                || unseen.size() < io.store.requiredCopies(io.store.copies().size())) {
            return false;
        }
        if (!io.settings.votes() && !unseen.isEmpty()) {
            throw io.invalid(("only the state beside %s may show that another child is outdated, and it is missing. "
                            + "Bring it back, or open the quorum with read-pattern=quorum and repair it")
                    .formatted(unseen));
        }
        return true;
    }

    private long listed(StateRecord record) {
        return open.stream().filter(it -> it.isListedIn(record)).count();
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
        String preferred = io.settings.preferred();
        for (Arrival arrival : open) {
            StateRecord own = arrival.state().record();
            if (preferred != null && own != null && arrival.voter().isCalled(preferred)) {
                survivor = arrival;
                // The choice must still hold if only some files receive it.
                var history = Stream.concat(
                                rivals.stream()
                                        .flatMap(it ->
                                                it.history().reversed().stream().limit(1)),
                                own.history().stream())
                        .toList();
                return new StateRecord(
                        own.quorum(),
                        own.sequence(),
                        own.inUse(),
                        own.size(),
                        own.bitmapDiskBytes(),
                        history,
                        own.minority(),
                        own.fingerprints(),
                        own.unsettled(),
                        own.children(),
                        own.removed());
            }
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

    /// Finds each child's entry by its identity, or else by its time, its place, its file name or its position.
    private void assignEntries(StateRecord record) {
        BiPredicate<Arrival, StateRecord.Entry> identity =
                (child, entry) -> child.isOpen() && entry.image().isSame(child.image());
        BiPredicate<Arrival, StateRecord.Entry> place =
                (child, entry) -> child.image().place().equals(entry.image().place());
        BiPredicate<Arrival, StateRecord.Entry> name =
                (child, entry) -> entry.image().hasFileNameOf(child.image());
        BiPredicate<Arrival, StateRecord.Entry> time =
                (child, entry) -> entry.image().hasTimeOf(child.image());
        List<Arrival> unassigned = new ArrayList<>(arrivals);
        List<StateRecord.Entry> free = new ArrayList<>(record.children());
        for (var rule : List.<BiPredicate<Arrival, StateRecord.Entry>>of(
                identity.and(time).and(place),
                identity.and(time),
                identity.and(place),
                identity,
                time.and(place),
                time.and(name),
                time,
                place,
                name,
                (_, _) -> true)) {
            for (Arrival arrival : List.copyOf(unassigned)) {
                free.stream().filter(it -> rule.test(arrival, it)).findFirst().ifPresent(entry -> {
                    free.remove(entry);
                    unassigned.remove(arrival);
                    Voter voter = arrival.voter();
                    voter.image = entry.image();
                    voter.isChanged = entry.isChanged();
                    voter.rejected = entry.rejected();
                    voter.lastSeen = entry.lastSeen();
                    voter.unproven.add(0, entry.isUnproven() ? record.size() : 0);
                    voter.missed.addAll(entry.missed());
                    voter.damaged.addAll(entry.damaged());
                    voter.copy = entry.hasCopy() && io.store.named == null ? arrival.copy() : null;
                });
            }
        }
        if (!free.isEmpty()) {
            // The children that are left out miss all writes from now on.
            ledger.mark(() -> {});
        }
    }

    /// Accepts children that have all been copied, or written by another program. They keep their missed ranges.
    private void adoptAll() throws BlockException {
        List<Arrival> related = open.stream().filter(Recovery::resemblesEntry).toList();
        List<Arrival> named = related.isEmpty() ? open : related;
        List<Arrival> filled = named.stream().filter(it -> !it.isBlank()).toList();
        List<Arrival> adopted = filled.isEmpty() ? named : filled;
        ledger.setSize(commonSize(adopted));
        boolean hasNoHistory = filled.isEmpty() || adopted.stream().allMatch(it -> it.voter().isChanged);
        for (Arrival arrival : adopted) {
            Voter voter = arrival.voter();
            adopt(arrival);
            voter.damaged.clear();
            if (hasNoHistory) {
                voter.missed.clear();
                voter.lastSeen = List.of();
                voter.isChanged = false;
            }
        }
    }

    private static boolean resemblesEntry(Arrival child) {
        Voter.Image recorded = child.voter().image;
        return child.hasStateOf(recorded)
                || recorded.isSame(child.image())
                || recorded.hasTimeOf(child.image())
                || recorded.hasFileNameOf(child.image());
    }

    /// Gives a child's entry to the image that the operator has named, subject to a comparison.
    private void adopt(Arrival arrival) {
        Voter voter = arrival.voter();
        if (voter.image.isSame(arrival.image())) {
            ledger.fingerprints.forget(_ -> true);
        } else {
            voter.unproven.add(0, ledger.size());
        }
        voter.image = arrival.image().withModified("");
    }

    /// Block devices and exports may exceed a size that is recorded, or that most children have.
    private long commonSize(List<Arrival> children) throws BlockException {
        long least = children.stream().mapToLong(Arrival::size).min().orElse(-1);
        List<Arrival> larger = children.stream().filter(it -> it.size() > least).toList();
        if (larger.stream().allMatch(it -> QuorumSize.isFixed(it.voter()))
                && (2 * larger.size() < children.size()
                        || files.stream()
                                .anyMatch(
                                        it -> it.record() != null && it.record().size() == least))) {
            return least;
        }
        if (!larger.isEmpty()) {
            List<String> sizes = children.stream()
                    .map(it -> "%s has %d bytes"
                            .formatted(it.voter().child().gate().description(), it.size()))
                    .toList();
            throw io.invalid("the children differ in size: %s; replace a truncated child with a copy of an intact one"
                    .formatted(String.join(", ", sizes)));
        }
        return ledger.all().getFirst().child().gate().size();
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
