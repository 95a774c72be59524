package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileOptions.Locking;
import dev.lockstep.block.graph.Claimable.Claim;
import java.util.EnumSet;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/// QEMU's image locks, which keep two programs from writing to one image.
///
/// They are shared open file description (OFD) locks on single bytes: one for each permission that
/// a program uses, and one for each that it does not share. Taking them never conflicts. After
/// taking its own, a program checks whether another holds the opposite byte of any of them, and
/// backs off if so. In a race both may back off, but both cannot succeed.
final class FileLock {
    /// The permissions on an image, with QEMU's numbers.
    private enum Permission {
        /// Read consistent data.
        CONSISTENT_READ(0, "consistent read"),
        /// Change the contents.
        WRITE(1, "write"),
        /// Write data that the image already shows, as copy-on-read does.
        WRITE_UNCHANGED(2, "write unchanged"),
        /// Change the length.
        RESIZE(3, "resize");

        private static final int USED_BASE = 100;
        private static final int UNSHARED_BASE = 200;

        private final int number;
        private final String title;

        Permission(int number, String title) {
            this.number = number;
            this.title = title;
        }

        int usedByte() {
            return USED_BASE + number;
        }

        int unsharedByte() {
            return UNSHARED_BASE + number;
        }
    }

    private final int fd;
    private final FileOptions options;

    /// Guards `present`, `closed` and the order of lock calls. Not held during I/O.
    private final ReentrantLock changing = new ReentrantLock();

    private Claim present = Claim.NOTHING;
    private boolean closed;

    /// Creates an instance that holds no locks.
    FileLock(int fd, FileOptions options) {
        this.fd = fd;
        this.options = options;
    }

    /// Takes the locks that a claim needs and releases all others.
    ///
    /// @return whether no lock was held before
    boolean claim(Supplier<Claim> needed) throws BlockException {
        changing.lock();
        try {
            Claim next = needed.get();
            if (closed || options.locking() == Locking.OFF || next == present) {
                return false;
            }
            Claim before = present;
            try {
                take(used(next), unshared(next));
                present = next;
            } finally {
                keepOnly(used(present), unshared(present));
            }
            return before == Claim.NOTHING;
        } finally {
            changing.unlock();
        }
    }

    /// Releases the locks and closes the descriptor. Closing alone would keep them while a
    /// duplicate exists, as one briefly does in every child process.
    ///
    /// @return the result of `close`
    int close() {
        changing.lock();
        try {
            closed = true;
            Posix.unlock(fd, 0, 0);
            // Closing an unlinked file frees its blocks, and NFS writes dirty pages back.
            return FileCalls.call(() -> Posix.close(fd));
        } finally {
            changing.unlock();
        }
    }

    private Set<Permission> used(Claim claim) {
        if (claim == Claim.NOTHING) {
            return EnumSet.noneOf(Permission.class);
        }
        return claim == Claim.READ || options.readOnly()
                ? EnumSet.of(Permission.CONSISTENT_READ)
                : EnumSet.of(Permission.CONSISTENT_READ, Permission.WRITE);
    }

    private Set<Permission> unshared(Claim claim) {
        return claim == Claim.NOTHING || options.shareWriters()
                ? EnumSet.noneOf(Permission.class)
                : EnumSet.of(Permission.WRITE, Permission.RESIZE);
    }

    private void take(Set<Permission> used, Set<Permission> unshared) throws BlockException {
        long result = lockAll(used, unshared);
        if (result == 0) {
            check(used, unshared);
        } else if (options.locking() == Locking.ON || Errno.EAGAIN.is(result)) {
            throw new BlockException(
                    Errno.kind(result), "cannot lock %s: %s".formatted(options.path(), Errno.text(result)));
        }
    }

    private long lockAll(Set<Permission> used, Set<Permission> unshared) {
        for (Permission permission : used) {
            int result = Posix.lockByte(fd, permission.usedByte());
            if (result < 0) {
                return result;
            }
        }
        for (Permission permission : unshared) {
            int result = Posix.lockByte(fd, permission.unsharedByte());
            if (result < 0) {
                return result;
            }
        }
        return 0;
    }

    private void keepOnly(Set<Permission> used, Set<Permission> unshared) {
        for (Permission permission : Permission.values()) {
            if (!used.contains(permission)) {
                Posix.unlock(fd, permission.usedByte(), 1);
            }
            if (!unshared.contains(permission)) {
                Posix.unlock(fd, permission.unsharedByte(), 1);
            }
        }
    }

    private void check(Set<Permission> used, Set<Permission> unshared) throws BlockException {
        for (Permission permission : used) {
            if (Posix.byteIsLocked(fd, permission.unsharedByte()) == 1) {
                throw inUse("\"%s\" lock".formatted(permission.title));
            }
        }
        for (Permission permission : unshared) {
            if (Posix.byteIsLocked(fd, permission.usedByte()) == 1) {
                throw inUse("shared \"%s\" lock".formatted(permission.title));
            }
        }
    }

    private BlockException inUse(String lock) {
        return new BlockException(
                Kind.DENIED,
                "Failed to get %s on %s: another program has this image open%s; stop it first%s"
                        .formatted(
                                lock,
                                options.path(),
                                lock.startsWith("shared") ? " for writing" : "",
                                options.readOnly() ? ", or use force-share=on (-U in 'img' and 'io')" : ""),
                new FileErrors.LockConflict());
    }
}
