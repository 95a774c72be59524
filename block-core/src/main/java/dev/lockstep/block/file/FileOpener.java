package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.file.FileOptions.Locking;
import dev.lockstep.block.graph.Claimable.Claim;
import dev.lockstep.unix.Watchdog;
import java.nio.file.Files;
import java.nio.file.Path;

/// Opens and creates files, with errors that name the cause and the remedy.
final class FileOpener {
    private static final int NEW_FILE_MODE = 0600;

    private FileOpener() {}

    static OpenFile open(FileOptions options) throws BlockException {
        if (!Simulation.isActive()) {
            Watchdog.start();
        }
        // Without O_NONBLOCK, opening a FIFO would wait for its other end.
        int access = options.readOnly()
                ? Posix.O_RDONLY
                : Posix.O_RDWR | (ExclusiveDevices.claimsOnOpen() ? Posix.O_EXCL : 0);
        int direct = options.cache().direct() ? Posix.O_DIRECT : 0;
        int flags = access | direct | Posix.O_CLOEXEC | Posix.O_NONBLOCK;
        int fd = HeldFile.open(options.path().toString(), flags);
        if (Errno.EBUSY.is(fd)) {
            requireUnlocked(options);
        }
        if (fd < 0) {
            throw cannotOpen(options, fd);
        }
        return closedOnFailure(fd, () -> {
            Posix.Stat stat = Posix.stat(fd, options.path().toString());
            checkType(options.path(), stat);
            checkProtection(fd, stat, options);
            FileLock lock = new FileLock(fd, stat.character() ? options.with(Locking.OFF) : options);
            boolean _ = lock.claim(() -> options.readOnly() ? Claim.READ : Claim.WRITE);
            if (PageCache.evictsOnOpen()) {
                PageCache.evict(fd, options.path().toString());
            }
            OpenFile file = OpenFile.of(fd, stat, options.cache().direct(), lock);
            if (file.length() < 0) {
                throw new BlockException(
                        Errno.kind(file.length()),
                        "cannot determine the size of %s: %s".formatted(options.path(), Errno.text(file.length())));
            }
            return file;
        });
    }

    /// Fails with a lock conflict if a busy device belongs to another server. A quorum would otherwise start without
    /// that child, and write to the others.
    private static void requireUnlocked(FileOptions options) throws BlockException {
        int fd = Posix.open(options.path().toString(), Posix.O_RDONLY | Posix.O_CLOEXEC | Posix.O_NONBLOCK, 0);
        if (fd >= 0) {
            FileLock lock = new FileLock(fd, options);
            try {
                boolean _ = lock.claim(() -> Claim.WRITE);
            } finally {
                int _ = lock.close();
            }
        }
    }

    /// Creates a sparse file of `length` bytes.
    static void create(Path path, long length) throws BlockException {
        int flags = Posix.O_RDWR | Posix.O_CREAT | Posix.O_EXCL | Posix.O_CLOEXEC;
        int fd = Posix.open(path.toString(), flags, NEW_FILE_MODE);
        long result = fd < 0 ? fd : Posix.ftruncate(fd, length);
        if (fd >= 0) {
            Posix.close(fd);
        }
        if (result < 0) {
            String cause = Files.isSymbolicLink(path) && !Files.exists(path)
                    ? "it is a link to a missing file; mount that file's drive, or correct the link"
                    : ServiceSandbox.explain(path.toString(), Errno.text(result));
            throw new BlockException(
                    Errno.kind(result), "cannot create %s with %d bytes: %s".formatted(path, length, cause));
        }
    }

    /// Creates an anonymous memory file (memfd) of `length` bytes.
    static OpenFile inMemory(String name, long length) throws BlockException {
        return unnamed(Posix.memfdCreate(name), "the RAM file " + name, name, length);
    }

    /// Creates a sparse file of `length` bytes that never has a name.
    static OpenFile unnamed(Path directory, long length) throws BlockException {
        int fd = Posix.open(directory.toString(), Posix.O_TMPFILE | Posix.O_RDWR | Posix.O_CLOEXEC, 0600);
        return unnamed(fd, "a file in " + directory, directory.toString(), length);
    }

    private static OpenFile unnamed(int fd, String title, String name, long length) throws BlockException {
        if (fd < 0) {
            throw new BlockException(Errno.kind(fd), "cannot create %s: %s".formatted(title, Errno.text(fd)));
        }
        return closedOnFailure(fd, () -> {
            int result = Posix.ftruncate(fd, length);
            if (result < 0) {
                throw new BlockException(
                        Errno.kind(result),
                        "cannot resize %s to %d bytes: %s".formatted(title, length, Errno.text(result)));
            }
            FileOptions unlocked = FileOptions.of(Path.of(name)).with(Locking.OFF);
            return OpenFile.of(fd, Posix.stat(fd, name), false, new FileLock(fd, unlocked));
        });
    }

    private static OpenFile closedOnFailure(int fd, IoCall<OpenFile, BlockException> rest) throws BlockException {
        boolean opened = false;
        try {
            OpenFile file = rest.run();
            opened = true;
            return file;
        } finally {
            if (!opened) {
                // A child process started meanwhile holds a duplicate, which would keep the locks.
                Posix.unlock(fd, 0, 0);
                Posix.close(fd);
            }
        }
    }

    /// Accepts character devices as QEMU does: `/dev/null` is an empty disk without locks. A device
    /// that has no size is rejected later.
    private static void checkType(Path path, Posix.Stat stat) throws BlockException {
        if (stat.directory()) {
            throw new BlockException(Kind.INVALID, "%s is a directory, not a disk image".formatted(path));
        }
        if (!stat.regular() && !stat.block() && !stat.character()) {
            throw new BlockException(Kind.INVALID, "%s is neither a regular file nor a device".formatted(path));
        }
    }

    /// A write-protected drive can be opened for writing, and then fails every write.
    private static void checkProtection(int fd, Posix.Stat stat, FileOptions options) throws BlockException {
        if (stat.block() && !options.readOnly() && Posix.ioctlNumber(fd, Posix.BLKROGET) > 0) {
            throw new BlockException(
                    Kind.READ_ONLY,
                    "cannot open %s for writing: it is write-protected; open it read-only".formatted(options.path()));
        }
    }

    private static BlockException cannotOpen(FileOptions options, int result) {
        Path path = options.path();
        if (Errno.EISDIR.is(result)) {
            return new BlockException(Kind.INVALID, "%s is a directory, not a disk image".formatted(path));
        }
        boolean writing = !options.readOnly();
        String cause = ServiceSandbox.explain(path.toString(), Errno.text(result));
        String advice = "";
        if (Errno.EINVAL.is(result) && options.cache().direct()) {
            advice = "; its file system does not support direct I/O, so choose cache=writeback";
        } else if (Errno.EACCES.is(result) && FdSets.contains(path.toString())) {
            advice = "; add a descriptor that was opened with %s to the set".formatted(writing ? "O_RDWR" : "O_RDONLY");
        } else if (Errno.EBUSY.is(result)) {
            advice = "; the device is mounted, or used by LVM, RAID or another program. Unmount or stop that first";
        } else if (writing && (Errno.EROFS.is(result) || Errno.EACCES.is(result)) && cause.equals(Errno.text(result))) {
            advice = Errno.EROFS.is(result) ? "; open it read-only, or make it writable" : "; check its owner and mode";
        }
        return new BlockException(
                Errno.kind(result),
                "cannot open %s%s: %s%s".formatted(path, writing ? " for writing" : "", cause, advice));
    }
}
