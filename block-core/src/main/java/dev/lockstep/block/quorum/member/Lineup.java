package dev.lockstep.block.quorum.member;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.Roster;
import dev.lockstep.block.quorum.state.Roster.Shape;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateExtension.Succession;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.ServerState;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.function.ToLongFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the children with which a quorum starts. The start command only leads to the server's state file, and that
/// lists the children, so a command that was written before they changed still starts the present ones.
final class Lineup {
    private final ChildIo io;
    private final List<ChildSource> given;

    /// The server's state file, if one has the name of a child; null for the named one.
    @Nullable
    LocalSite file;

    @Nullable
    StateCopy copy;

    /// What that file or the named one holds. It may be left from another quorum with the same names.
    StateCopy.Contents contents = StateCopy.Contents.NONE;

    /// The threshold and the number of children in the start command.
    private final Shape commanded;

    /// Whether the server's file has added or removed a member.
    private boolean isReshaped;

    /// The states of removed children that show their removal.
    final List<StateCopy.Contents> witnesses = new ArrayList<>();

    /// Reads the server's state file.
    Lineup(ChildIo io, List<ChildSource> given) throws BlockException {
        this.io = io;
        this.given = given;
        commanded = new Shape(io.settings.threshold(), given.size());
        StateCopy named = io.store.named;
        if (named != null) {
            copy = named;
            contents = Arrival.readState(io, named);
        } else if (io.settings.keepsState()) {
            for (Path path : findFiles()) {
                LocalSite site = LocalSite.named(path, path);
                StateCopy other = io.store.server.copyAt(site);
                StateCopy.Contents found = Arrival.readState(io, other);
                if (knownNames(found) > knownNames(contents)) {
                    file = site;
                    copy = other;
                    contents = found;
                }
            }
        }
    }

    private List<Path> findFiles() {
        List<String> keys = given.stream()
                .filter(ChildSource::hasLastingName)
                .map(it -> ServerState.keyOf(Voter.placeOf(it)))
                .toList();
        try {
            return BackgroundCall.start(() -> io.store.server.host.find(keys)).joinWithin(io.settings.ioTimeout());
        } catch (BlockException e) {
            ChildIo.LOG.warn("cannot search the state directory for the quorum: {}", e.getMessage());
            return List.of();
        }
    }

    private long knownNames(StateCopy.Contents state) {
        StateRecord record = state.record();
        return given.stream()
                .map(Voter::placeOf)
                .filter(place -> record != null
                        && imagesOf(record).anyMatch(it -> it.place().equals(place)))
                .count();
    }

    /// Returns the images of the present and the former children.
    private static Stream<ChildImage> imagesOf(StateRecord record) {
        return Stream.concat(record.children().stream().map(StateRecord.Entry::image), formerImages(record));
    }

    private static Stream<ChildImage> formerImages(StateRecord record) {
        return Stream.concat(
                record.extension().roster().removed().stream(),
                record.extension().successions().stream().flatMap(it -> it.former().stream()));
    }

    /// Returns the members and the child that is being filled, and sets a threshold with which they can be opened.
    List<Voter> children() throws BlockException {
        List<Voter> children = followServerFile();
        StateRecord record = contents.record();
        if (record != null) {
            int recorded = thresholdFor(record);
            io.settings.presentThreshold().set(isReshaped ? recorded : Math.min(recorded, commanded.threshold()));
        }
        return children;
    }

    /// The recorded threshold applies, unless the operator names the present members with another on purpose.
    private int thresholdFor(StateRecord record) {
        Roster roster = record.extension().roster();
        boolean isUnedited = isReshaped
                || (commanded.members() == record.memberCount()
                        && roster.superseded().contains(commanded));
        return roster.isChanged() && isUnedited ? roster.threshold() : commanded.threshold();
    }

    /// Follows the newest record of the open children, since the server's file may be older or absent. It closes the
    /// children that have been removed, sets the threshold, and returns the others.
    List<Arrival> confirm(List<Arrival> arrivals) throws BlockException {
        StateRecord record = newestRecord(arrivals);
        Roster roster = record == null ? Roster.NONE : record.extension().roster();
        List<Arrival> kept = new ArrayList<>(arrivals);
        if (record == null || !roster.isChanged()) {
            io.settings.presentThreshold().set(commanded.threshold());
        } else {
            for (Arrival child : arrivals) {
                Voter voter = child.voter();
                boolean isListed = isMember(record, Voter.placeOf(voter.source));
                voter.isJoining &= !isListed;
                boolean hasLeft = !isListed && voter.isMember() && roster.hasRemoved(Voter.placeOf(voter.source));
                if (hasLeft && !isPreferred(voter)) {
                    Stream.of(child.state())
                            .filter(it -> record.equals(it.record()))
                            .forEach(witnesses::add);
                    kept.remove(child);
                    drop(voter);
                }
            }
            int members =
                    (int) kept.stream().filter(it -> it.voter().isMember()).count();
            isReshaped |= members != commanded.members();
            checkComplete(record, kept, members);
            io.settings.presentThreshold().set(thresholdFor(record));
            // A command that omits a child or names a further one has changed the quorum too.
            int lasting = members == record.memberCount() ? roster.threshold() : io.settings.threshold();
            roster = roster.withThresholds(lasting, roster.joiningThreshold());
        }
        boolean isJoining = kept.stream().anyMatch(it -> it.voter().isJoining);
        int joining = isJoining ? rosterOfServer().joiningThreshold() : 0;
        io.ledger.roster = roster.withThresholds(roster.threshold(), joining);
        return kept;
    }

    private Roster rosterOfServer() {
        return Objects.requireNonNull(contents.record()).extension().roster();
    }

    /// Returns the newest record of the quorum that lists most of the children, or null if none lists any.
    private @Nullable StateRecord newestRecord(List<Arrival> arrivals) {
        ToLongFunction<StateRecord> listed = record ->
                arrivals.stream().filter(it -> record.lists(it.image())).count();
        // A complete set may have been restored together, and the server's file would then describe a later time.
        // If a member is absent, a crash may have left its removal only in that file.
        boolean needsServers = isReshaped
                || arrivals.stream()
                        .map(it -> it.state().record())
                        .anyMatch(it -> it == null || it.memberCount() > arrivals.size());
        List<StateRecord> records = Stream.concat(
                        arrivals.stream().map(Arrival::state), needsServers ? Stream.of(contents) : Stream.empty())
                .flatMap(it -> Stream.ofNullable(it.record()))
                .filter(it -> listed.applyAsLong(it) > 0)
                .toList();
        return records.stream()
                .max(Comparator.comparingLong(listed))
                .flatMap(best -> records.stream()
                        .filter(it -> it.quorum().equals(best.quorum()))
                        .max(Comparator.comparingLong(StateRecord::sequence)))
                .orElse(null);
    }

    /// Fails if a member has been added that this host cannot open. The command's threshold would be too low.
    private void checkComplete(StateRecord record, List<Arrival> kept, int members) throws BlockException {
        boolean lacksAdded = record.extension().successions().stream()
                .filter(it -> it.replaces() == 0)
                .anyMatch(added -> kept.stream()
                        .noneMatch(it -> imageOf(record, added.id()).isSame(it.image())));
        if (lacksAdded && members < record.memberCount() && io.settings.preferred() == null) {
            throw io.invalid(
                    "cannot open: a child has been added, so start the quorum with the threshold %d and these children: %s"
                            .formatted(record.extension().roster().threshold(), record.children()));
        }
    }

    private void drop(Voter removed) throws BlockException {
        ChildIo.LOG.info("quorum child {} has been removed", removed);
        isReshaped = true;
        removed.source.release();
        boolean _ = removed.source.close();
    }

    private List<Voter> followServerFile() throws BlockException {
        List<Voter> children = new ArrayList<>(given.stream().map(Voter::new).toList());
        StateRecord record = contents.record();
        List<Succession> successions =
                record == null ? List.of() : record.extension().successions();
        if (record == null
                || (!namesRemoved(record) && successions.stream().allMatch(it -> isGiven(record, it.id())))) {
            return children;
        }
        if (children.stream().anyMatch(it -> isPreferred(it) && !isMember(record, Voter.placeOf(it.source)))) {
            // The operator returns to the data of a former child.
            return children;
        }
        if (knownNames(contents) < given.size() && !namesMember(record)) {
            // A former child has joined another quorum.
            return children;
        }
        List<FileVersion> files = Arrival.inspectFiles(io, children);
        if (!files.isEmpty() && files.stream().noneMatch(it -> isAmong(it, imagesOf(record)))) {
            // New images have the names of the recorded ones.
            return children;
        }
        if (isRestored(record)) {
            return children;
        }
        for (Succession child : successions) {
            ChildImage image = imageOf(record, child.id());
            boolean isRenamed = files.stream().anyMatch(image.version()::hasIdentityOf);
            if (child.replaces() == 0 && !isRenamed && !isGiven(record, child.id())) {
                boolean isPlaced = follow(child, image, children);
                // A command with enough children has this one under a new address.
                boolean isLacking =
                        children.size() - formerAmong(children, record).size() < record.memberCount();
                if (!isPlaced
                        && isLacking
                        && rosterOfServer().isChanged()
                        && !child.definition().isEmpty()) {
                    children.add(new Voter(given.getFirst().sibling(child.definition())));
                    isReshaped = true;
                }
            }
        }
        List<Voter> former = rosterOfServer().isChanged() ? formerAmong(children, record) : List.of();
        // Without the definition of its successor, a former child stays to be rejected with an explanation.
        if (children.size() - former.size() >= record.memberCount()) {
            for (Voter child : former) {
                children.remove(child);
                drop(child);
            }
        }
        for (Succession child : successions) {
            String place = imageOf(record, child.id()).place();
            boolean isAbsent =
                    children.stream().noneMatch(it -> Voter.placeOf(it.source).equals(place));
            if (child.replaces() != 0
                    && io.settings.writes()
                    && isAbsent
                    && !child.definition().isEmpty()) {
                resume(child, imageOf(record, child.replaces()), children);
            }
        }
        return children;
    }

    private boolean namesRemoved(StateRecord record) {
        return given.stream()
                .map(Voter::placeOf)
                .anyMatch(it -> record.extension().roster().hasRemoved(it) && !isMember(record, it));
    }

    private static List<Voter> formerAmong(List<Voter> children, StateRecord record) {
        List<String> places = formerImages(record)
                .map(ChildImage::place)
                .filter(it -> !isMember(record, it))
                .toList();
        return children.stream()
                .filter(it -> places.contains(Voter.placeOf(it.source)))
                .toList();
    }

    /// Whether the given children have been restored together from before a replacement. Some of them have stored the
    /// first new child after them, so otherwise one of their states lists a child that is not given.
    private boolean isRestored(StateRecord record) {
        List<StateRecord> theirs = Arrival.readLocalRecords(io, given);
        boolean listOnlyGiven =
                theirs.stream().allMatch(own -> own.children().stream().allMatch(it -> isGiven(own, it.id())));
        return theirs.size() == given.size()
                && namesMember(record)
                && listOnlyGiven
                && theirs.stream().noneMatch(this::namesRemoved);
    }

    private boolean isPreferred(Voter child) {
        String name = io.settings.preferred();
        return name != null && child.isCalled(name);
    }

    private boolean namesMember(StateRecord record) {
        return given.stream().anyMatch(it -> isMember(record, Voter.placeOf(it)));
    }

    /// Whether a record has a child at a place, other than one that is still being added.
    private static boolean isMember(StateRecord record, String place) {
        return record.children().stream()
                .filter(it -> it.image().place().equals(place))
                .anyMatch(entry -> record.extension().successions().stream()
                        .noneMatch(it -> it.id() == entry.id() && it.replaces() == it.id()));
    }

    private static boolean isAmong(FileVersion file, Stream<ChildImage> images) {
        return images.anyMatch(it -> it.version().hasIdentityOf(file));
    }

    private static ChildImage imageOf(StateRecord record, long id) {
        return record.children().stream()
                .filter(it -> it.id() == id)
                .map(StateRecord.Entry::image)
                .findFirst()
                .orElse(new ChildImage("", FileVersion.UNKNOWN));
    }

    private boolean isGiven(StateRecord record, long id) {
        return given.stream().map(Voter::placeOf).anyMatch(imageOf(record, id).place()::equals);
    }

    /// Opens a child in the place of the one that it has replaced, if the command names that.
    ///
    /// @return whether it does
    private boolean follow(Succession child, ChildImage image, List<Voter> children) throws BlockException {
        StateRecord record = Objects.requireNonNull(contents.record());
        List<String> former = formerPlaces(record, child);
        for (int index = 0; index < children.size() && !child.definition().isEmpty(); index++) {
            ChildSource source = children.get(index).source;
            String place = Voter.placeOf(source);
            if (!isMember(record, place) && former.contains(place)) {
                ChildIo.LOG.info("quorum child {} has been replaced by {}", source.name(), image.place());
                children.set(index, new Voter(source.redefine(child.definition())));
                return true;
            }
        }
        return false;
    }

    /// Returns the places that a child may have in an unedited command. If one of its former images has replaced
    /// another child since, the command names that image for itself, and the other child is left over.
    private static List<String> formerPlaces(StateRecord record, Succession child) {
        List<String> places =
                new ArrayList<>(child.former().stream().map(ChildImage::place).toList());
        for (int index = 0; index < places.size(); index++) {
            for (Succession other : record.extension().successions()) {
                if (imageOf(record, other.id()).place().equals(places.get(index))) {
                    other.former().stream()
                            .map(ChildImage::place)
                            .filter(it -> !places.contains(it))
                            .forEach(places::add);
                }
            }
        }
        return places;
    }

    /// Adds the new child of an interrupted replacement or addition.
    private static void resume(Succession child, ChildImage replaced, List<Voter> children) throws BlockException {
        if (child.replaces() == child.id()) {
            children.add(newChild(child, children.getFirst()));
            children.getLast().isJoining = true;
            return;
        }
        for (int index = 0; index < children.size(); index++) {
            Voter old = children.get(index);
            if (Voter.placeOf(old.source).equals(replaced.place())) {
                Voter next = newChild(child, old);
                next.replaces = old;
                children.add(index + 1, next);
                return;
            }
        }
    }

    /// Returns the new child of an interrupted change with its origin, which a crash may have left only in the server's
    /// file. Without the origin, no later record would have the child's definition.
    private static Voter newChild(Succession origin, Voter sibling) throws BlockException {
        Voter child = new Voter(sibling.source.sibling(origin.definition()));
        child.former = origin.former();
        child.isAdded = true;
        return child;
    }
}
