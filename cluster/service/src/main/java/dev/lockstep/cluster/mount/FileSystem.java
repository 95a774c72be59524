package dev.lockstep.cluster.mount;

import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The file system on a mapped device.
public record FileSystem(String device) {
    static final Set<String> CREATABLE = Set.of("ext4", "xfs");

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final int REPORT_CHARS_MAX = 500;

    /// Other types, such as squashfs, may be read-only by nature.
    private static final Set<String> WRITABLE = Set.of("ext2", "ext3", "ext4", "xfs", "btrfs");

    /// The exit status of `blkid` if it recognises nothing.
    private static final int NOT_FOUND = 2;

    /// The exit status of `e2fsck` if errors remain. A lower one means that none do.
    private static final int UNCORRECTED = 4;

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
            Programs.run("mkfs.ext4", "-q", "-b", "4096", "-m", "0", "-E", "nodiscard,lazy_journal_init", device);
        }
    }

    void mount(Path directory, String type, List<String> options) throws IOException, InterruptedException {
        // A clone or a snapshot has the UUID of its origin.
        String first = type.equals("xfs") ? "nouuid" : type.startsWith("ext") ? "errors=remount-ro" : "defaults";
        Programs.run(
                "mount", "-i", "-t", type, "-o", first + "," + String.join(",", options), device, directory.toString());
    }

    static void requireVisible(MountTable.Entry mount) throws IOException {
        if (!MountTable.isVisible(mount)) {
            throw hidden(mount);
        }
    }

    /// @param lazily whether to remove even a mount that is in use
    static void unmount(MountTable.Entry mount, boolean lazily) throws IOException, InterruptedException {
        // The unmount of a peer may have propagated to it.
        if (new FileSystem(mount.source())
                .mounts().stream().noneMatch(it -> it.id().equals(mount.id()))) {
            return;
        }
        requireVisible(mount);
        unmountPath(mount, lazily);
    }

    /// Unmounts what is on top of a mount's path. A failure names the users of its device.
    public static void unmountPath(MountTable.Entry mount, boolean lazily) throws IOException, InterruptedException {
        try {
            Programs.run("umount", "-i", lazily ? "-cl" : "-c", mount.path());
        } catch (IOException e) {
            throw Files.exists(DeviceNode.attribute(mount.devicePath(), "dev"))
                    ? new IOException(e.getMessage() + "; " + DeviceNode.describeUse(mount.devicePath()), e)
                    : e;
        }
    }

    /// Returns why the mounted file system must be mounted again. It sends no request to the device.
    ///
    /// @param needsWrites whether it must be writable even if all its mounts are read-only now
    Optional<String> failure(boolean needsWrites) throws IOException {
        List<MountTable.Entry> mounts = mounts();
        for (MountTable.Entry mount : mounts) {
            List<String> state = mount.superOptions();
            if (state.contains("shutdown")
                    || (CachedInode.of(mount.path()).shutDown() && MountTable.isVisible(mount))) {
                return Optional.of(mount.type() + " has shut down");
            }
            if (WRITABLE.contains(mount.type()) && (needsWrites || !mount.readOnly())) {
                if (state.contains("ro") || state.contains("emergency_ro")) {
                    return Optional.of(mount.type() + " has turned read-only");
                }
                if (hasCountedErrors()) {
                    return Optional.of(mount.type() + " has recorded errors");
                }
            }
        }
        return Optional.empty();
    }

    private boolean hasCountedErrors() {
        try {
            return !Files.readString(Path.of("/sys/fs/ext4")
                            .resolve(Path.of(device).getFileName())
                            .resolve("errors_count"))
                    .startsWith("0");
        } catch (IOException _) {
            // It has another type, or has just been unmounted.
            return false;
        }
    }

    /// Makes the safe repairs to an unmounted ext4, and returns the report of `e2fsck` if errors remain.
    ///
    /// @param hasErrors false to check it only if the replay of its journal reveals errors
    Optional<String> repair(boolean hasErrors) throws IOException, InterruptedException {
        Programs.Result result = Programs.finish(Programs.start("e2fsck", hasErrors ? "-pf" : "-p", device));
        String output = result.output().replaceAll("\\s+", " ");
        String report = output.substring(Math.max(0, output.length() - REPORT_CHARS_MAX));
        if (hasErrors || result.status() != 0) {
            LOG.warn("e2fsck: {}", report);
        }
        // The kernel may support features that this e2fsck rejects.
        return result.status() == UNCORRECTED || (hasErrors && result.status() > UNCORRECTED)
                ? Optional.of(report)
                : Optional.empty();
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
