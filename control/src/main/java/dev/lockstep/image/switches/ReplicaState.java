package dev.lockstep.image.switches;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.text.ShellWords;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import java.util.stream.Stream;
import org.slf4j.LoggerFactory;

/// Keeps other commands from writing one copy of a replicated disk. The other copies would lack those writes, and a
/// resync or a vote would undo them.
///
/// The state files beside the image are the evidence, even if the image is missing; see also [PairLinks]. `img create`
/// does not ask, because a node accepts an empty image as a replacement. The methods block if a drive hangs.
public final class ReplicaState {
    /// Follows the name of a pair's first image in the default name of its state.
    public static final String PAIR_SUFFIX = ".lockstep";

    /// Follows the name of any other image of a pair in the name of a symbolic link to a slot of its state.
    private static final String LINK_SUFFIX = PAIR_SUFFIX + ".link";

    private ReplicaState() {}

    /// Marks a disk of a pair whose state is elsewhere: beside a regular file if possible, or else in [PairLinks].
    public static void link(Path image, Path state) {
        ImagePlace disk = ImagePlace.of(image.toAbsolutePath().toString());
        try {
            if (!Files.isRegularFile(image) || !linkBeside(Path.of(disk.name()), state)) {
                PairLinks.add(disk, state);
            }
        } catch (IOException e) {
            String problem = "other commands can write {}: {}. Set LOCKSTEP_STATE_DIR to a writable directory";
            LoggerFactory.getLogger(ReplicaState.class).warn(problem, image, FileErrors.describe(e));
        }
    }

    /// Returns false if the file's directory takes no link. The link counts while the state's first slot exists.
    private static boolean linkBeside(Path file, Path state) {
        Path link = Path.of(file + LINK_SUFFIX);
        try {
            // A relative link stays right when the directory is moved.
            Path slot = Path.of(ImagePlace.inRealDirectory(state.toAbsolutePath()) + ".0");
            Files.deleteIfExists(link);
            Files.createSymbolicLink(link, file.resolveSibling("").relativize(slot));
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Fails if an image is the disk of a pair's node.
    public static void requireOutsidePair(Options image) throws BlockException {
        ImagePlace disk = storageOf(image);
        // A node whose first start has failed has a lock file, but no slot of its state.
        Optional<String> file = Stream.of(PAIR_SUFFIX + ".0", PAIR_SUFFIX + ".1", LINK_SUFFIX)
                .flatMap(suffix -> findBeside(disk, suffix).stream())
                .findFirst();
        if (file.isPresent()) {
            throw insidePair(file.get(), ShellWords.quoted(file.get() + PAIR_SUFFIX) + "*");
        }
        Optional<Path> state = FileCalls.call(() -> PairLinks.findState(disk));
        if (state.isPresent()) {
            // A pattern could match other files, because the operator has chosen this name.
            throw insidePair(disk.given(), "%1$s %1$s.0 %1$s.1".formatted(ShellWords.quoted(state.get())));
        }
    }

    private static BlockException insidePair(String image, String stateFiles) {
        return new BlockException(
                Kind.INVALID,
                ("cannot write to %s: it is one copy of a pair, which would undo the writes. Start its node, and use"
                                + " the node's export. To take the image out of the pair, delete its state files %s")
                        .formatted(image, stateFiles));
    }

    /// Fails if an image is the disk of a pair's node, or the child of a quorum. A server calls [#requireOutsidePair]
    /// instead, because it may export the child to the quorum.
    public static void requireNone(Options image) throws BlockException {
        requireOutsidePair(image);
        requireOutsideQuorum(image);
    }

    /// Fails if an image is the child of a quorum.
    static void requireOutsideQuorum(Options image) throws BlockException {
        ImagePlace child = storageOf(image);
        Optional<String> state = ImageIdentity.isOfDevice(child.identity())
                ? FileCalls.call(() -> Optional.of(HostStates.usual().ofDevice(child.identity()))
                        .filter(Files::exists)
                        .map(Path::toString))
                : findBeside(child, LocalSite.SUFFIX).map(it -> it + LocalSite.SUFFIX);
        if (state.isPresent()) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot write to %s: it is one child of a quorum, which would undo the writes. Name the whole"
                                    + " quorum. To take the image out of the quorum, delete its state file %s")
                            .formatted(child.given(), ShellWords.quoted(state.get())));
        }
    }

    /// Returns the name of an image's file, as given or without symbolic links, that has a state file with this suffix.
    private static Optional<String> findBeside(ImagePlace place, String suffix) {
        return FileCalls.call(() -> Stream.of(place.given(), place.name())
                .filter(name -> name.startsWith("/") && Files.exists(Path.of(name + suffix)))
                .findFirst());
    }

    private static ImagePlace storageOf(Options image) {
        return image.values().getOrDefault("file", image.find("image")) instanceof Options below
                ? storageOf(below)
                : ImagePlace.of(ImagePlace.locate(image));
    }
}
