package dev.lockstep.cli.nbd;

import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.unix.NbdDriver;
import dev.lockstep.unix.NbdGuard;
import java.io.Closeable;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// A kernel NBD device, `/dev/nbdX`, that is connected to this server. `nbd-client` connects and disconnects it,
/// because it supports both the ioctl and the netlink interface.
///
/// A device that was connected through netlink outlives its server, so the server disconnects it before exiting, and
/// a guard does so after a crash.
final class KernelDevice implements Closeable {
    private static final String ATTACHER = "nbd-client";

    private final Path path;
    private final String attacher;
    private @Nullable NbdGuard guard;

    private KernelDevice(Path path) throws IOException {
        this.path = path;
        this.attacher = attacher(path);
    }

    /// Returns the socket of a device's server, which -k overrides.
    static Path socket(Path device) {
        return Path.of("/run/lock").resolve("%s-%s".formatted(CalledAs.PROCESS.name(), device.getFileName()));
    }

    /// Rejects a device that does not exist or is already attached.
    static void checkFree(Path device) throws IOException {
        check(device);
        if (!attacher(device).isEmpty()) {
            throw new IOException("%s is in use: choose another device, or disconnect it first (lockstep nbd -d %s)"
                    .formatted(device, ShellWords.quoted(device)));
        }
    }

    /// Connects a device to an export.
    static KernelDevice attach(Path device, Path socket, String export) throws IOException {
        run(
                List.of(ATTACHER, "-unix", socket.toString(), device.toString(), "-name", export),
                "cannot attach " + device);
        KernelDevice attached = new KernelDevice(device);
        // Without netlink, `nbd-client` keeps running, and ends the requests itself.
        if (!attached.attacher.isEmpty() && NbdDriver.isAvailable()) {
            try {
                attached.guard = NbdDriver.disconnectAtExit(
                        NbdDriver.indexOf(device.toRealPath().toString()));
            } catch (IOException e) {
                attached.close();
                throw new IOException("cannot attach %s: %s".formatted(device, e.getMessage()), e);
            }
        }
        return attached;
    }

    /// Disconnects a device, regardless of which process connected it.
    ///
    /// @param force whether to disconnect a device that is in use
    static void detach(Path device, boolean force) throws IOException {
        check(device);
        if (!force && isInUse(device)) {
            throw new IOException(
                    ("cannot detach %s: it or a partition is mounted, or used by LVM, RAID, swap or a loop device"
                                    + " (see `lsblk %s` and `losetup`). Unmount or stop that first, or pass --force to lose its cached"
                                    + " writes")
                            .formatted(device, ShellWords.quoted(device)));
        }
        run(List.of(ATTACHER, "-d", device.toString()), "cannot detach " + device);
    }

    /// Disconnects the device, unless it was already disconnected; another server may be using it by now. The server
    /// must still be serving, because a mounted file system first writes its cache.
    @Override
    public void close() throws IOException {
        if (!attacher.isEmpty() && attacher.equals(attacher(path))) {
            if (isInUse(path)) {
                // The file systems may lie on partitions, on LVM or in other mount namespaces. Only sync(2) finds all.
                // A thread that made the call would keep this process from ending if it were killed meanwhile.
                run(List.of("sync"), "cannot flush " + path);
            }
            detach(path, true);
        }
        if (guard != null) {
            guard.close();
        }
    }

    /// Returns whether the kernel uses a device or one of its partitions. A loop device, as `mount -o offset=` creates
    /// it, does not claim its backing device.
    private static boolean isInUse(Path device) throws IOException {
        String names = Pattern.quote(device.toRealPath().toString()) + "(p\\d+)?\n";
        try (DirectoryStream<Path> loops = Files.newDirectoryStream(Path.of("/sys/block"), "loop*")) {
            for (Path loop : loops) {
                if (attribute(loop.resolve("loop/backing_file")).matches(names)) {
                    return true;
                }
            }
        } catch (NoSuchFileException _) {
            // A chroot may lack sysfs.
        }
        return ExclusiveDevices.isClaimed(device);
    }

    private static void check(Path device) throws IOException {
        if (!Files.exists(device)) {
            throw new IOException(
                    "%s does not exist: the kernel's NBD driver is not loaded (modprobe nbd), or this kernel has none"
                            .formatted(device));
        }
    }

    /// Returns the ID of the process that connected a device, or an empty string if the device is free.
    private static String attacher(Path device) throws IOException {
        return attribute(Path.of("/sys/block/" + device.toRealPath().getFileName() + "/pid"));
    }

    /// Reads a file of sysfs, and returns an empty string if it is missing or is being removed.
    private static String attribute(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException _) {
            return "";
        }
    }

    private static void run(List<String> command, String failure) throws IOException {
        Process process;
        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new IOException(
                    "%s: the program %s is missing (Debian: apt-get install %<s)"
                            .formatted(failure, command.getFirst()),
                    e);
        }
        process.getOutputStream().close();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.onExit().join().exitValue() != 0) {
            // Skip the progress messages before the error.
            String reason = output.substring(Math.max(0, output.indexOf("Error: ")));
            throw new IOException("%s: %s".formatted(failure, reason.strip().replaceAll("\n+", "; ")));
        }
    }
}
