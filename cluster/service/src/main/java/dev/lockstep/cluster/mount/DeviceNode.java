package dev.lockstep.cluster.mount;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.NbdDriver;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// An NBD or loop device of the kernel. It outlasts a crash of the mount server.
///
/// @param owner what sysfs shows of its server, which tells it from a later device with the same path
record DeviceNode(String path, String owner) {
    static final String NBD = "/dev/nbd";

    /// Allows for udev, which opens a device briefly after each change.
    private static final Duration BUSY_TIMEOUT = Duration.ofSeconds(3);

    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);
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

    static Path attribute(String device, String name) {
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

    boolean isNbd() {
        return path.startsWith(NBD);
    }

    int nbdIndex() {
        return NbdDriver.indexOf(path);
    }

    long sizeBytes() throws IOException {
        return Long.parseLong(Files.readString(attribute(path, "size")).strip()) * SECTOR_BYTES;
    }

    /// Gives the device the size of its disk, and checks that.
    ///
    /// @param file the FUSE file behind a loop device
    void resize(long bytes, Path file) throws IOException, InterruptedException {
        if (isNbd()) {
            NbdDriver.resize(nbdIndex(), bytes);
        } else {
            // Before Linux 6.17, a loop device takes the file's cached size. A `stat` would not do, because FUSE
            // ignores its result if a write has overtaken it.
            Programs.run("truncate", "--no-create", "--size=" + bytes, file.toString());
            Programs.run("losetup", "--set-capacity", path);
        }
        if (bytes - sizeBytes() >= SECTOR_BYTES) {
            throw new IOException("%s has %d bytes instead of %d; unmount or unmap the volume, and attach it again"
                    .formatted(path, sizeBytes(), bytes));
        }
    }

    /// Rejects a device that has other users than the mounts of its file system in this mount namespace.
    void requireUnused() throws IOException, InterruptedException {
        awaitUnused(() -> (new FileSystem(path).mounts().isEmpty() && ExclusiveDevices.isClaimed(Path.of(path)))
                || DeviceUsers.find(path).isPresent());
    }

    private void awaitUnused(Task.Work<Boolean> isUsed) throws IOException, InterruptedException {
        for (Deadline deadline = Deadline.after(BUSY_TIMEOUT); isUsed.run(); ) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException("%s is busy: %s".formatted(path, describeUse(path)));
            }
        }
    }

    /// Returns the cause and the remedy for a busy device.
    static String describeUse(String path) throws IOException {
        return "it is still in use by %s; stop or remove each user, and repeat the command"
                .formatted(DeviceUsers.find(path)
                        .orElse("the kernel or a hidden process (see `lsblk`, `losetup`, `swapon` and `fuser -m`)"));
    }

    /// Undoes `blockdev --setro`, which would also apply to the next device with this number.
    void clearReadOnly() throws IOException, InterruptedException {
        if (Files.readString(attribute(path, "ro")).startsWith("1")) {
            Programs.run("blockdev", "--setrw", path);
        }
    }

    void remove() throws IOException, InterruptedException {
        limitDirtyPages(false);
        if (isNbd()) {
            NbdDriver.disconnect(nbdIndex());
        } else {
            Programs.run("losetup", "--detach", path);
            // The kernel defers the removal until the last user has closed the device and its cache is written.
            awaitUnused(this::exists);
        }
    }
}
