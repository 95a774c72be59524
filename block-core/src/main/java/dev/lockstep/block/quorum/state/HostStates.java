package dev.lockstep.block.quorum.state;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.file.StateDirectories;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.UUID;

/// The state files in a host's state directories: that of each block device, and the server's own for each quorum.
///
/// A server must find its own file whichever children are missing, so the file has a hard link for each child's name.
/// A quorum that reuses a name takes that link, and the file system frees a file that has lost all of them.
/// Every call may hang.
///
/// @param directories all are searched, and the first receives new files
public record HostStates(List<Path> directories) {
    /// Root and a service each have a file if root has created the quorum, because the service cannot see root's. Only
    /// the one that was written last is valid. A missing file comes last.
    private static final Comparator<Path> NEWEST_FIRST =
            Comparator.comparingLong(it -> -it.toFile().lastModified());

    /// Returns the directories of this process.
    public static HostStates usual() {
        return new HostStates(StateDirectories.of("quorums"));
    }

    private List<Path> paths(String kind, String key) {
        String name = kind + "-" + UUID.nameUUIDFromBytes(key.getBytes(UTF_8)) + LocalSite.SUFFIX;
        return directories.stream().map(it -> it.resolve(name)).toList();
    }

    /// Returns the state file of the block device with an identity, which need not exist.
    public Path ofDevice(String identity) {
        return paths("device", identity).stream().min(NEWEST_FIRST).orElseThrow();
    }

    /// Returns the files that have a link for one of some children, the newest first.
    ///
    /// @param places see [ChildImage#place]
    public List<Path> find(List<String> places) {
        return FileCalls.call(() -> places.stream()
                .flatMap(it -> paths("child", it).stream())
                .filter(Files::isReadable)
                .sorted(NEWEST_FIRST)
                .toList());
    }

    /// Returns the name under which the file of a new quorum is created. It does not block.
    public Path newFile(String place) {
        return paths("child", place).getFirst();
    }

    /// Makes a name from [#newFile] available.
    public static void prepare(Path file) throws IOException {
        FileCalls.run(() -> {
            SideFiles.createDirectories(file.toAbsolutePath().resolveSibling(""), null);
            Files.deleteIfExists(file);
        });
    }

    /// Durably makes a file the one that is found for some children.
    ///
    /// @return the link of the first child, or the file if there is none
    public Path link(Path file, List<String> places) throws IOException {
        List<Path> links = places.stream()
                .map(it -> file.resolveSibling(newFile(it).getFileName()))
                .toList();
        FileCalls.run(() -> {
            for (Path link : links) {
                if (!Files.exists(link) || !Files.isSameFile(link, file)) {
                    Files.deleteIfExists(link);
                    Files.createLink(link, file);
                    DirectorySync.parentOf(link);
                }
            }
        });
        return links.isEmpty() ? file : links.getFirst();
    }

    /// Durably deletes the links of some children, whose disk is being erased.
    public void forget(List<String> places) throws IOException {
        for (Path link : find(places)) {
            if (FileCalls.call(() -> Files.deleteIfExists(link))) {
                DirectorySync.parentOf(link);
            }
        }
    }
}
