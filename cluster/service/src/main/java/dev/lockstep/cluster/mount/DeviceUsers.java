package dev.lockstep.cluster.mount;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// One search for what would keep a device in use after its file system is unmounted in this mount namespace.
final class DeviceUsers {
    private static final int NAMED_MAX = 5;

    private final String device;

    /// As `MAJOR:MINOR`.
    private final String number;

    private final List<MountTable.Entry> table;
    private final List<MountTable.Entry> mounts;
    private final Set<Path> seenNamespaces = new HashSet<>();
    private final List<String> found = new ArrayList<>();

    private DeviceUsers(String device) throws IOException {
        this.device = device;
        number = Files.readString(DeviceNode.attribute(device, "dev")).strip();
        table = MountTable.read();
        mounts = table.stream().filter(it -> it.source().equals(device)).toList();
        seenNamespaces.add(Files.readSymbolicLink(Path.of("/proc/self/ns/mnt")));
    }

    /// Returns a phrase that names the users; empty if none is found.
    static Optional<String> find(String device) throws IOException {
        DeviceUsers search = new DeviceUsers(device);
        ProcessHandle.allProcesses().forEach(it -> search.examineProcess(it.pid()));
        search.examineMounts();
        search.examineLoopDevices();
        int more = search.found.size() - NAMED_MAX;
        return search.found.stream()
                .limit(NAMED_MAX)
                .reduce((first, second) -> first + ", " + second)
                .map(it -> more > 0 ? "%s and %d more".formatted(it, more) : it);
    }

    private void examineProcess(long pid) {
        Path process = Path.of("/proc/" + pid);
        try (Stream<Path> files = Files.list(process.resolve("fd"))) {
            if (Stream.concat(Stream.of("cwd", "root", "exe").map(process::resolve), files)
                            .anyMatch(this::leadsHere)
                    || mapsFile(process)) {
                found.add(describe(process));
            } else if (seenNamespaces.add(Files.readSymbolicLink(process.resolve("ns/mnt")))
                    && keepsMount(MountTable.read(process))) {
                found.add("the mount namespace of " + describe(process));
            }
        } catch (IOException | UncheckedIOException _) {
            // The process has ended.
        }
    }

    /// A library or a database may be mapped into memory without an open descriptor.
    private boolean mapsFile(Path process) throws IOException {
        String field = " %02x:%02x "
                .formatted(Stream.of(number.split(":")).map(Integer::valueOf).toArray());
        try (Stream<String> lines = Files.lines(process.resolve("maps"), StandardCharsets.ISO_8859_1)) {
            return lines.anyMatch(it -> it.contains(field) && it.indexOf(field) < it.indexOf('/'));
        }
    }

    private static String describe(Path process) throws IOException {
        String name = new String(Files.readAllBytes(process.resolve("comm")), StandardCharsets.UTF_8);
        return "process %s %s".formatted(process.getFileName(), Names.quote(name.strip()));
    }

    /// A container may have the device or its files under other names.
    private boolean leadsHere(Path link) {
        CachedInode inode = CachedInode.of(link.toString());
        try {
            return inode.shutDown()
                    ? mounts.stream().map(MountTable.Entry::path).anyMatch(Files.readSymbolicLink(link)::startsWith)
                    : number.equals(inode.fileSystem()) || number.equals(inode.blockDevice());
        } catch (IOException _) {
            return false;
        }
    }

    /// Whether another namespace has a mount to which no unmount here can propagate. The sandbox of a systemd service
    /// has copies that do follow.
    private boolean keepsMount(List<MountTable.Entry> other) {
        List<String> sharedParents = mounts.stream()
                .flatMap(it -> parent(table, it))
                .filter(MountTable.Entry::propagates)
                .map(MountTable.Entry::device)
                .toList();
        return other.stream()
                .filter(it -> it.device().equals(number))
                .anyMatch(mount -> mounts.isEmpty()
                        || parent(other, mount)
                                .anyMatch(it -> !it.propagates() || !sharedParents.contains(it.device())));
    }

    private static Stream<MountTable.Entry> parent(List<MountTable.Entry> all, MountTable.Entry mount) {
        return all.stream().filter(it -> it.id().equals(mount.parent()));
    }

    /// A bind mount of the device's node would lead to the next volume that receives the number.
    private void examineMounts() {
        for (MountTable.Entry mount : table) {
            if (!mounts.contains(mount)
                    && (mount.devicePath().equals(device)
                            || mount.source().startsWith(device + "p")
                            || parent(mounts, mount).findAny().isPresent())) {
                found.add("the mount on " + mount.path());
            }
        }
    }

    /// `mount -o offset=` creates such a device, which has no exclusive claim.
    private void examineLoopDevices() throws IOException {
        try (DirectoryStream<Path> loops = Files.newDirectoryStream(Path.of("/sys/block"), "loop*")) {
            for (Path loop : loops) {
                DeviceNode node = DeviceNode.at("/dev/" + loop.getFileName());
                if (node.owner().strip().equals(device)) {
                    found.add("the loop device " + node.path());
                }
            }
        }
    }
}
