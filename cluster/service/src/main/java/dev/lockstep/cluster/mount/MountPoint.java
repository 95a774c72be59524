package dev.lockstep.cluster.mount;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.MountTable;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.file.Path;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The directory or file beneath a mount. It is immutable until its owner unmounts it, so that no program writes to the
/// host's own disk if the mount ends in another way. An extended attribute tells this from the operator's `chattr +i`.
public record MountPoint(Path path, ClaimOwner owner) {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final long FS_IOC_GETFLAGS = 0x80086601L;
    private static final long FS_IOC_SETFLAGS = 0x40086602L;
    private static final int FS_IMMUTABLE_FL = 0x10;
    private static final int O_NONBLOCK = 04000;
    private static final int OPEN_TREE = 428;
    private static final int OPEN_TREE_CLONE = 1;
    private static final int AT_FDCWD = -100;

    /// Protects the path, on which nothing is mounted, and runs the action that mounts it.
    public void cover(Task.Action mount) throws IOException, InterruptedException {
        boolean wasProtected = lacksVolume();
        try {
            setProtected(true);
        } catch (IOException e) {
            LOG.warn("{}; it can be written while its volume is not mounted", e.getMessage());
        }
        try {
            mount.run();
        } catch (IOException e) {
            if (!wasProtected) {
                release();
            }
            throw e;
        }
    }

    /// Whether a volume was mounted here, and is gone although its owner has not unmounted it.
    public boolean lacksVolume() throws IOException {
        return MountTable.top(path).isEmpty() && accessMark("lgetxattr") >= 0;
    }

    /// Whether the path would reject writes without its mount. A copy of the parent's mount shows what lies beneath.
    boolean isProtected() {
        try (Arena arena = Arena.ofConfined()) {
            long parent = Libc.text(arena, String.valueOf(path.getParent()));
            long tree = Syscall.ofLong("syscall")
                    .call(OPEN_TREE, AT_FDCWD, parent, OPEN_TREE_CLONE | Descriptor.O_CLOEXEC, 0, 0);
            if (tree < 0) {
                return false;
            }
            try (Descriptor _ = new Descriptor((int) tree)) {
                return CachedInode.of("/proc/self/fd/" + tree + "/" + path.getFileName())
                        .immutable();
            }
        }
    }

    /// Makes the path writable again, unless something is mounted on it.
    public void release() throws IOException {
        if (lacksVolume()) {
            setProtected(false);
        }
    }

    private long accessMark(String function) {
        try (Arena arena = Arena.ofConfined()) {
            return Syscall.ofInt(function)
                    .call(Libc.text(arena, path.toString()), Libc.text(arena, "trusted.lockstep." + owner), 0);
        }
    }

    /// The attributes of an immutable file cannot change, so the mark is set first and removed last.
    private void setProtected(boolean wanted) throws IOException {
        String failure = "cannot change the immutable flag of " + path;
        Syscall ioctl = Syscall.ofInt("ioctl");
        try (Arena arena = Arena.ofConfined();
                Descriptor file = new Descriptor((int) Syscall.check(
                        Syscall.ofInt("open")
                                .call(Libc.text(arena, path.toString()), O_NONBLOCK | Descriptor.O_CLOEXEC, 0),
                        failure))) {
            MemorySegment flags = arena.allocate(JAVA_INT, 2);
            Syscall.check(ioctl.call(file.number(), FS_IOC_GETFLAGS, flags.address()), failure);
            if (((flags.get(JAVA_INT, 0) & FS_IMMUTABLE_FL) != 0) != wanted) {
                if (wanted) {
                    Syscall.check(accessMark("lsetxattr"), failure);
                }
                flags.set(JAVA_INT, 0, flags.get(JAVA_INT, 0) ^ FS_IMMUTABLE_FL);
                Syscall.check(ioctl.call(file.number(), FS_IOC_SETFLAGS, flags.address()), failure);
            }
            if (!wanted) {
                Syscall.check(accessMark("lremovexattr"), failure);
            }
        }
    }
}
