package dev.lockstep.image.switches;

import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.file.StateDirectories;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Links in the state directory that lead from a disk to the state file of its pair. The methods may block.
///
/// A link's name is a hash of the disk and a hash of the state file. It is only a hint: the state file must still name
/// the disk. So a link needs no removal, and a node that has opened another node's drive displaces none.
final class PairLinks {
    private static final List<Path> DIRECTORIES = StateDirectories.of("pairs");

    private PairLinks() {}

    /// Adds a link. It does not read the state file, because closing that would release the node's lock.
    static void add(ImagePlace disk, Path state) throws IOException {
        Path target = state.toRealPath();
        Path link = SideFiles.copyOwner(null, Files.createDirectories(DIRECTORIES.getFirst()))
                .resolve(prefix(disk) + Integer.toHexString(target.toString().hashCode()));
        Files.deleteIfExists(link);
        Files.createSymbolicLink(link, target);
    }

    /// Returns the state file of a pair that has this disk.
    static Optional<Path> findState(ImagePlace disk) {
        String prefix = prefix(disk);
        return DIRECTORIES.stream()
                .flatMap(it -> Stream.ofNullable(it.toFile().listFiles((_, name) -> name.startsWith(prefix))))
                .flatMap(Stream::of)
                .flatMap(link -> follow(link.toPath(), Path.of(disk.name())).stream())
                .findFirst();
    }

    private static String prefix(ImagePlace disk) {
        String key = ImageIdentity.isOfDevice(disk.identity()) ? disk.identity() : disk.name();
        return Integer.toHexString(key.hashCode()) + "-";
    }

    /// Returns a link's state file, if that has a slot and the line that identifies a disk. The path of a device does
    /// not count, because it may lead to another drive after a reboot.
    private static Optional<Path> follow(Path link, Path disk) {
        try {
            Path state = Files.readSymbolicLink(link);
            List<String> facts = ImageIdentity.lines(disk);
            boolean hasSlot = Files.exists(Path.of(state + ".0")) || Files.exists(Path.of(state + ".1"));
            boolean namesDisk = facts.size() > 1
                    && Files.readAllLines(state).stream()
                            .map(ImageIdentity::withoutDeviceNumber)
                            .anyMatch(line -> line.endsWith(ImageIdentity.withoutDeviceNumber(facts.get(1))));
            return hasSlot && namesDisk ? Optional.of(state) : Optional.empty();
        } catch (IOException _) {
            // A state file that is deleted or unreadable proves nothing.
            return Optional.empty();
        }
    }
}
