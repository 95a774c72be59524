package dev.lockstep.cluster.mount;

import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The file system on a mapped device.
///
/// @hidden
public record FileSystem(String device) {
    static final Set<String> CREATABLE = Set.of("ext4", "xfs");

    /// The exit status of `blkid` if it recognises nothing.
    private static final int NOT_FOUND = 2;

    /// Thaws when its input ends or after 20 s, so no failure of another process leaves the file system frozen. Its
    /// working directory prevents an unmount meanwhile.
    private static final String FREEZE = """
            trap '' HUP INT PIPE TERM
            cd "$1" && fsfreeze --freeze . || exit
            printf '\\0'
            read -r -t 20
            status=$?
            fsfreeze --unfreeze . || exit
            ((status <= 128)) || { echo 'it was frozen for too long, and has been thawed'; exit 1; }
            """;

    List<MountTable.Entry> mounts() throws IOException {
        return MountTable.read().stream()
                .filter(it -> it.source().equals(device))
                .toList();
    }

    /// Returns a mount that no other one hides, and a writable one if possible; empty if it is not mounted.
    private Optional<MountTable.Entry> reachableMount() throws IOException {
        List<MountTable.Entry> mounts = mounts().stream()
                .sorted(Comparator.comparing(MountTable.Entry::readOnly))
                .toList();
        for (MountTable.Entry mount : mounts) {
            if (MountTable.isVisible(mount)) {
                return Optional.of(mount);
            }
        }
        if (!mounts.isEmpty()) {
            throw hidden(mounts.getFirst());
        }
        return Optional.empty();
    }

    private static IOException hidden(MountTable.Entry mount) {
        return new IOException("another mount hides %s; unmount that first".formatted(mount.path()));
    }

    /// Returns the type; empty if the device has no known signature.
    public String type() throws IOException, InterruptedException {
        Programs.Result result = Programs.finish(Programs.start("blkid", "-p", "-s", "TYPE", "-o", "value", device));
        if (result.status() != 0
                && (result.status() != NOT_FOUND || !result.output().isEmpty())) {
            throw new IOException(
                    "its content cannot be identified (%s); map it, and examine the device".formatted(result.output()));
        }
        return result.output();
    }

    /// Formats a device that reads as zeroes.
    void create(String type) throws IOException, InterruptedException {
        if (type.equals("xfs")) {
            Programs.run("mkfs.xfs", "-q", "-K", "-s", "size=4096", device);
        } else {
            Programs.run("mkfs.ext4", "-q", "-b", "4096", "-E", "nodiscard,lazy_journal_init", device);
        }
    }

    void mount(Path directory, String type, List<String> options) throws IOException, InterruptedException {
        // A clone or a snapshot has the UUID of its origin.
        String first = type.equals("xfs") ? "nouuid" : type.startsWith("ext") ? "errors=remount-ro" : "defaults";
        Programs.run(
                "mount", "-i", "-t", type, "-o", first + "," + String.join(",", options), device, directory.toString());
    }

    static void unmount(MountTable.Entry mount) throws IOException, InterruptedException {
        // The unmount of a peer may have propagated to it.
        if (!MountTable.read().contains(mount)) {
            return;
        }
        if (!MountTable.isVisible(mount)) {
            throw hidden(mount);
        }
        try {
            Programs.run("umount", "-i", "-c", mount.path());
        } catch (IOException e) {
            throw new IOException(e.getMessage() + "; stop the programs that use it, and repeat the command", e);
        }
    }

    /// Writes and flushes what the kernel has cached for the file system and the device.
    void sync() throws IOException, InterruptedException {
        for (MountTable.Entry mount : mounts()) {
            Programs.run("sync", "--file-system", mount.path());
        }
        Programs.run("sync", device);
    }

    /// Grows the file system to the size of its device, and returns false if it is not mounted.
    boolean grow() throws IOException, InterruptedException {
        Optional<MountTable.Entry> mount = reachableMount();
        if (mount.isPresent()) {
            switch (mount.get().type()) {
                case "ext3", "ext4" -> Programs.run("resize2fs", device);
                case "xfs" -> Programs.run("xfs_growfs", "-d", mount.get().path());
                default ->
                    throw new IOException("the device has the new size, but %s must be grown by hand"
                            .formatted(mount.get().type()));
            }
        }
        return mount.isPresent();
    }

    /// Freezes the file system, and returns the process for [#thaw]; empty if it is not mounted.
    Optional<Process> freeze() throws IOException, InterruptedException {
        Optional<MountTable.Entry> mount = reachableMount();
        if (mount.isEmpty()) {
            return Optional.empty();
        }
        Process process =
                Programs.start("bash", "-c", FREEZE, "freeze", mount.get().path());
        int first = process.getInputStream().read();
        if (first != 0) {
            throw new IOException((first < 0 ? "fsfreeze was killed" : Character.toString(first))
                    + Programs.finish(process).output());
        }
        return Optional.of(process);
    }

    /// Ends a freeze whose process was killed with an earlier mount server, if there is one.
    static void thawAbandoned(MountTable.Entry mount) throws IOException, InterruptedException {
        if (MountTable.isVisible(mount)) {
            var _ = Programs.finish(Programs.start("fsfreeze", "--unfreeze", mount.path()));
        }
    }

    /// Ends a freeze, and fails unless it has lasted until now.
    static void thaw(Process freeze) throws IOException, InterruptedException {
        Programs.Result result = Programs.finish(freeze);
        if (result.status() != 0) {
            throw new IOException(result.output());
        }
    }
}
