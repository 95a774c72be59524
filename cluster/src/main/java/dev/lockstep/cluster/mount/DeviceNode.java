package dev.lockstep.cluster.mount;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cluster.runtime.Deadline;
import dev.lockstep.cluster.runtime.Task;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.MountTable;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.foreign.Arena;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// An NBD or loop device of the kernel. It outlasts a crash of the mount server, and then fails all requests.
///
/// @param owner what sysfs shows of its server, which tells it from a later device with the same path
record DeviceNode(String path, String owner) {
    static final String NBD = "/dev/nbd";

    private static final int O_EXCL = 0200;
    private static final int EBUSY = 16;
    private static final int S_IFMT = 0170000;
    private static final int S_IFBLK = 0060000;

    /// Allows for udev, which opens a device briefly after each change.
    private static final Duration BUSY_TIMEOUT = Duration.ofSeconds(3);

    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);
    private static final int DIRTY_PERCENT_MAX = 5;
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");

    /// Returns the device that has a path now.
    static DeviceNode at(String path) throws IOException {
        Path owner = attribute(path, path.startsWith(NBD) ? "pid" : "loop/backing_file");
        try {
            return new DeviceNode(path, Files.readString(owner));
        } catch (NoSuchFileException _) {
            return new DeviceNode(path, "");
        } catch (IOException e) {
            // An attribute that is removed during the read returns ENODEV.
            if (Files.exists(owner)) {
                throw e;
            }
            return new DeviceNode(path, "");
        }
    }

    private static Path attribute(String device, String name) {
        return Path.of("/sys/block").resolve(Path.of(device).getFileName()).resolve(name);
    }

    boolean exists() throws IOException {
        return !owner.isEmpty() && equals(at(path));
    }

    /// Limits the device's dirty pages, or ends the limit. Writing them back needs memory in the host's service,
    /// which they must therefore never use up.
    void limitDirtyPages(boolean limited) {
        setWriteBack("max_ratio", limited ? DIRTY_PERCENT_MAX : 100);
        // Linux has this since 6.2. Without it, the ratio applies only while the host has many dirty pages.
        setWriteBack("strict_limit", limited ? 1 : 0);
    }

    private void setWriteBack(String name, long value) {
        try {
            Files.writeString(attribute(path, "bdi/" + name), Long.toString(value), StandardOpenOption.WRITE);
        } catch (IOException e) {
            LOG.debug("cannot set {} of {}: {}", name, path, e.getMessage());
        }
    }

    private int nbdIndex() {
        return Integer.parseInt(path.substring(NBD.length()));
    }

    void resize(long bytes) throws IOException, InterruptedException {
        if (path.startsWith(NBD)) {
            NbdDriver.resize(nbdIndex(), bytes);
        } else {
            Programs.run("losetup", "--set-capacity", path);
        }
    }

    /// Rejects a device that a process or a loop device has open, or that is mounted in any namespace. A bind
    /// mount of its node counts too, because that would lead to the next volume that receives the number.
    void requireUnused() throws IOException, InterruptedException {
        awaitUnused(() -> hasExclusiveUser()
                || hasOpenFile()
                || backsLoopDevice()
                || MountTable.read().stream().anyMatch(it -> it.devicePath().equals(path)));
    }

    private void awaitUnused(Task.Work<Boolean> isUsed) throws IOException, InterruptedException {
        for (Deadline deadline = Deadline.after(BUSY_TIMEOUT); isUsed.run(); ) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException(
                        "%s is still in use; stop the program or the container that has it, or unmount its partitions, and repeat the command"
                                .formatted(path));
            }
        }
    }

    private boolean hasExclusiveUser() {
        try (Arena arena = Arena.ofConfined()) {
            long result = Syscall.ofInt("open").call(Libc.text(arena, path), O_EXCL | Descriptor.O_CLOEXEC, 0);
            if (result >= 0) {
                new Descriptor((int) result).close();
            }
            return result == -EBUSY;
        }
    }

    /// `mount -o offset=` creates such a device, which has no exclusive claim.
    private boolean backsLoopDevice() throws IOException {
        try (DirectoryStream<Path> loops = Files.newDirectoryStream(Path.of("/sys/block"), "loop*")) {
            for (Path loop : loops) {
                if (at("/dev/" + loop.getFileName()).owner.strip().equals(path)) {
                    return true;
                }
            }
            return false;
        }
    }

    private boolean hasOpenFile() {
        return ProcessHandle.allProcesses().anyMatch(process -> {
            try (Stream<Path> links = Files.list(Path.of("/proc/%d/fd".formatted(process.pid())))) {
                return links.anyMatch(this::leadsHere);
            } catch (IOException | UncheckedIOException _) {
                return false;
            }
        });
    }

    /// A container may have the device under another name. Links outside `/dev` are not followed, which could hang.
    private boolean leadsHere(Path link) {
        try {
            return Files.readSymbolicLink(link).startsWith("/dev")
                    && ((int) Files.getAttribute(link, "unix:mode") & S_IFMT) == S_IFBLK
                    && Files.getAttribute(link, "unix:rdev").equals(Files.getAttribute(Path.of(path), "unix:rdev"));
        } catch (IOException _) {
            return false;
        }
    }

    /// Undoes `blockdev --setro`, which would also apply to the next device with this number.
    void clearReadOnly() throws IOException, InterruptedException {
        if (Files.readString(attribute(path, "ro")).startsWith("1")) {
            Programs.run("blockdev", "--setrw", path);
        }
    }

    void remove() throws IOException, InterruptedException {
        limitDirtyPages(false);
        if (path.startsWith(NBD)) {
            NbdDriver.disconnect(nbdIndex());
        } else {
            Programs.run("losetup", "--detach", path);
            // The kernel defers the removal until the last user has closed the device and its cache is written.
            awaitUnused(this::exists);
        }
    }
}
