package dev.lockstep.block.quorum.member;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.quorum.state.ChildImage;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.block.quorum.state.StateExtension.Succession;
import dev.lockstep.block.quorum.state.StateRecord;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.quorum.vote.ServerState;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the children with which a quorum starts. The start command only leads to the server's state file, and that
/// lists the children, so a command that was written before a replacement still starts the present ones.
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

    /// Reads the server's state file.
    Lineup(ChildIo io, List<ChildSource> given) throws BlockException {
        this.io = io;
        this.given = given;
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
        List<Path> found = new CopyOnWriteArrayList<>();
        try {
            new AbandonableCalls().run(io.settings.ioTimeout(), () -> found.addAll(io.store.server.host.find(keys)));
        } catch (BlockException e) {
            ChildIo.LOG.warn("cannot search the state directory for the quorum: {}", e.getMessage());
        }
        return List.copyOf(found);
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
        return Stream.concat(
                record.children().stream().map(StateRecord.Entry::image),
                record.extension().successions().stream().flatMap(it -> it.former().stream()));
    }

    /// Returns the members, each followed by the child that is being filled to replace it.
    List<Voter> children() throws BlockException {
        List<Voter> children = new ArrayList<>(given.stream().map(Voter::new).toList());
        StateRecord record = contents.record();
        List<Succession> successions =
                record == null ? List.of() : record.extension().successions();
        if (record == null || successions.stream().allMatch(it -> isGiven(record, it.id()))) {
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
                follow(child, image, children);
            }
        }
        for (Succession child : successions) {
            if (child.replaces() != 0 && io.settings.writes() && !isGiven(record, child.id())) {
                resume(child, imageOf(record, child.replaces()), children);
            }
        }
        return children;
    }

    /// Whether the given children have been restored together from before a replacement. Some of them have stored the
    /// first new child after them, so otherwise one of their states lists a child that is not given.
    private boolean isRestored(StateRecord record) {
        List<StateRecord> theirs = Arrival.readLocalRecords(io, given);
        boolean listOnlyGiven =
                theirs.stream().allMatch(own -> own.children().stream().allMatch(it -> isGiven(own, it.id())));
        return theirs.size() == given.size() && namesMember(record) && listOnlyGiven;
    }

    private boolean isPreferred(Voter child) {
        String name = io.settings.preferred();
        return name != null && child.isCalled(name);
    }

    private boolean namesMember(StateRecord record) {
        return given.stream().anyMatch(it -> isMember(record, Voter.placeOf(it)));
    }

    private static boolean isMember(StateRecord record, String place) {
        return record.children().stream().anyMatch(it -> it.image().place().equals(place));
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
    private void follow(Succession child, ChildImage image, List<Voter> children) throws BlockException {
        StateRecord record = Objects.requireNonNull(contents.record());
        List<String> former = formerPlaces(record, child);
        for (int index = 0; index < children.size() && !child.definition().isEmpty(); index++) {
            ChildSource source = children.get(index).source;
            String place = Voter.placeOf(source);
            if (!isMember(record, place) && former.contains(place)) {
                ChildIo.LOG.info("quorum child {} has been replaced by {}", source.name(), image.place());
                children.set(index, new Voter(source.redefine(child.definition())));
                return;
            }
        }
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

    /// Adds the new child of an interrupted replacement.
    private static void resume(Succession child, ChildImage replaced, List<Voter> children) throws BlockException {
        for (int index = 0; index < children.size() && !child.definition().isEmpty(); index++) {
            Voter old = children.get(index);
            if (Voter.placeOf(old.source).equals(replaced.place())) {
                Voter next = new Voter(old.source.sibling(child.definition()));
                next.replaces = old;
                children.add(index + 1, next);
                return;
            }
        }
    }
}
