package dev.lockstep.export.fuse;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.fuse.FuseOptions.AllowOther;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.MountTable;
import dev.lockstep.unix.MountTable.Entry;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A FUSE file system that is mounted over a regular file.
///
/// @param connection the open `/dev/fuse`; closing it fails all further requests
/// @param allowsOthers whether other users may access the file
/// @param device the device number in the mount table, which identifies the mount even if its directory is renamed
record Mount(Descriptor connection, boolean allowsOthers, String device) {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    private static final String NAME = "lockstep";
    private static final String TYPE = "fuse." + NAME;
    private static final int O_RDWR = 2;
    private static final int MS_NOSUID_NODEV = 2 | 4;
    private static final int MNT_DETACH = 2;
    private static final int LINKS_MAX = 40;

    /// More than the size of `struct statfs`.
    private static final int STATFS_BYTES = 256;

    /// Mounts over a file, after removing the mounts that killed servers have left there.
    static Mount create(FuseOptions options) throws IOException {
        Path path = prepare(options.mountpoint());
        try {
            try {
                return mount(path, options.requestBytesMax(), options.allowOther() != AllowOther.OFF);
            } catch (IOException e) {
                if (options.allowOther() != AllowOther.AUTO) {
                    throw e;
                }
                return mount(path, options.requestBytesMax(), false);
            }
        } catch (IOException e) {
            throw new IOException("cannot mount on '%s': %s".formatted(options.mountpoint(), e.getMessage()), e);
        }
    }

    /// Returns the real path of a mountpoint that can be used. The messages are those of QEMU.
    private static Path prepare(Path given) throws IOException {
        Path path = resolve(given);
        removeStale(given);
        long _ = Syscall.check(probe(path), "Failed to stat '%s'".formatted(given));
        if (MountTable.top(path).filter(entry -> entry.type().equals(TYPE)).isPresent()) {
            throw new IOException("There already is a FUSE export on '%s'".formatted(given));
        }
        if (!Files.isRegularFile(path)) {
            throw new IOException("'%s' is not a regular file".formatted(given));
        }
        return path;
    }

    /// Removes the mounts that killed servers have left on a file.
    static void removeStale(Path given) throws IOException {
        Path path = resolve(given);
        while (probe(path) == -FuseError.ENOTCONN
                && MountTable.top(path).filter(Mount::isFuse).isPresent()) {
            LOG.warn("removing the stale mount on {}", given);
            detach(path);
        }
    }

    private static boolean isFuse(Entry entry) {
        return entry.type().equals("fuse") || entry.type().startsWith("fuse.");
    }

    /// Follows symbolic links without examining the last file, which fails on a stale mount.
    private static Path resolve(Path given) throws IOException {
        Path path = given.toAbsolutePath();
        for (int links = 0; links < LINKS_MAX && Files.isSymbolicLink(path); links++) {
            path = path.resolveSibling(Files.readSymbolicLink(path));
        }
        Path parent = path.getParent();
        return parent != null && Files.isDirectory(parent) ? parent.toRealPath().resolve(path.getFileName()) : path;
    }

    /// Returns 0 or a negated error number. Unlike `stat`, `statfs` is never answered from a cache.
    private static long probe(Path path) {
        try (Arena arena = Arena.ofConfined()) {
            return Syscall.ofInt("statfs")
                    .call(
                            Libc.text(arena, path.toString()),
                            arena.allocate(STATFS_BYTES, Long.BYTES).address(),
                            0);
        }
    }

    private static Mount mount(Path path, int readBytesMax, boolean allowsOthers) throws IOException {
        String options =
                "default_permissions,max_read=%d%s".formatted(readBytesMax, allowsOthers ? ",allow_other" : "");
        Optional<Descriptor> direct = mountDirectly(path, options);
        Descriptor connection = direct.isPresent()
                ? direct.get()
                : Fusermount.mount(path, "%s,fsname=%s,subtype=%s".formatted(options, NAME, NAME));
        connection.setBlocking(false);
        return new Mount(
                connection,
                allowsOthers,
                MountTable.top(path).map(Entry::device).orElse(""));
    }

    /// Returns nothing if the process lacks the privilege.
    private static Optional<Descriptor> mountDirectly(Path path, String options) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            long opened = Syscall.ofInt("open").call(Libc.text(arena, "/dev/fuse"), O_RDWR | Descriptor.O_CLOEXEC, 0);
            if (opened == -FuseError.EACCES) {
                return Optional.empty();
            }
            Descriptor connection = Descriptor.of(opened, "cannot open /dev/fuse");
            String all = "%s,fd=%d,rootmode=100000,user_id=%s,group_id=%s"
                    .formatted(
                            options,
                            connection.number(),
                            Integer.toUnsignedString(Libc.call("getuid")),
                            Integer.toUnsignedString(Libc.call("getgid")));
            long result = Syscall.ofInt("mount")
                    .call(
                            Libc.text(arena, NAME),
                            Libc.text(arena, path.toString()),
                            Libc.text(arena, TYPE),
                            MS_NOSUID_NODEV,
                            Libc.text(arena, all),
                            0);
            if (result == 0) {
                return Optional.of(connection);
            }
            connection.close();
            if (result != -FuseError.EPERM) {
                throw new IOException(Syscall.errorText(result));
            }
            return Optional.empty();
        }
    }

    /// Removes the mount from its path. Programs that have the file open keep it.
    void unmount() throws IOException {
        Optional<Entry> own = MountTable.read().stream()
                .filter(entry -> entry.device().equals(device))
                .findFirst();
        if (own.isPresent() && MountTable.top(Path.of(own.get().path())).equals(own)) {
            detach(Path.of(own.get().path()));
        }
    }

    private static void detach(Path path) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            long result = Syscall.ofInt("umount2").call(Libc.text(arena, path.toString()), MNT_DETACH, 0);
            if (result == -FuseError.EPERM) {
                Fusermount.unmount(path);
            } else {
                long _ = Syscall.check(result, "cannot unmount '%s'".formatted(path));
            }
        }
    }
}
