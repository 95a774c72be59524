package dev.lockstep.csi;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cluster.mount.Programs;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.MountTable;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.ValueLayout;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;

/// The block device of a staged volume, and the mounts of its file system or of its node.
record Device(String path) {
    private static final long SECTOR_BYTES = 512;
    private static final int AT_FDCWD = -100;
    private static final int AT_EMPTY_PATH = 0x1000;
    private static final int OPEN_TREE_CLONE = 1;
    private static final int MOVE_MOUNT_F_EMPTY_PATH = 4;
    private static final int MOUNT_ATTR_RDONLY = 1;

    /// The numbers of the system calls, which are the same on all architectures.
    private static final int OPEN_TREE = 428;

    private static final int MOVE_MOUNT = 429;
    private static final int MOUNT_SETATTR = 442;

    List<MountTable.Entry> mounts() throws IOException {
        return MountTable.read().stream()
                .filter(it -> it.devicePath().equals(path))
                .toList();
    }

    /// Returns the mounts that are not on a path. Propagation can show one mount under several paths.
    List<MountTable.Entry> mountsBesides(Path excluded) throws IOException {
        return mounts().stream()
                .filter(it -> !isSamePlace(Path.of(it.path()), excluded))
                .toList();
    }

    private static boolean isSamePlace(Path one, Path other) {
        try {
            return one.endsWith(other.getFileName()) && Files.isSameFile(one.getParent(), other.getParent());
        } catch (IOException _) {
            return false;
        }
    }

    long sizeBytes() throws IOException {
        return attribute("size") * SECTOR_BYTES;
    }

    /// The mounts of the node do not show this, because the kubelet adds writable ones.
    boolean isReadOnly() throws IOException {
        return attribute("ro") != 0;
    }

    private long attribute(String name) throws IOException {
        Path file = Path.of("/sys/block").resolve(Path.of(path).getFileName()).resolve(name);
        return Long.parseLong(Files.readString(file).strip());
    }

    /// A read-only mount of a device's node does not prevent writes to the device.
    void setReadOnly(boolean readOnly) throws IOException, InterruptedException {
        Programs.run("blockdev", readOnly ? "--setro" : "--setrw", path);
    }

    /// Creates a bind mount in one step. `mount` would make it writable first, and a crash could leave it so.
    static void bind(Path source, Path target, boolean readOnly) throws IOException {
        String failure = "cannot mount %s on %s".formatted(source, target);
        Syscall syscall = Syscall.ofLong("syscall");
        try (Arena arena = Arena.ofConfined()) {
            long empty = Libc.text(arena, "");
            long from = Libc.text(arena, source.toString());
            long tree = Syscall.check(
                    syscall.call(OPEN_TREE, AT_FDCWD, from, OPEN_TREE_CLONE | Descriptor.O_CLOEXEC, 0, 0), failure);
            try (Descriptor _ = new Descriptor((int) tree)) {
                if (readOnly) {
                    var attributes = arena.allocateFrom(ValueLayout.JAVA_LONG, MOUNT_ATTR_RDONLY, 0, 0, 0);
                    Syscall.check(
                            syscall.call(
                                    MOUNT_SETATTR,
                                    tree,
                                    empty,
                                    AT_EMPTY_PATH,
                                    attributes.address(),
                                    attributes.byteSize()),
                            failure);
                }
                long to = Libc.text(arena, target.toString());
                Syscall.check(syscall.call(MOVE_MOUNT, tree, empty, AT_FDCWD, to, MOVE_MOUNT_F_EMPTY_PATH), failure);
            }
        }
    }

    /// Returns the use of the file system that is mounted on a directory.
    static Csi.VolumeStats usage(Path directory) throws IOException, InterruptedException {
        long[] counts = Stream.of(
                        Programs.run("stat", "--file-system", "--format=%S %b %f %a %c %d", directory.toString())
                                .split(" "))
                .mapToLong(Long::parseLong)
                .toArray();
        long block = counts[0];
        return Csi.VolumeStats.newBuilder()
                .addUsage(Csi.VolumeStats.Usage.newBuilder()
                        .setUnit(Csi.VolumeStats.Unit.BYTES)
                        .setTotal(counts[1] * block)
                        .setUsed((counts[1] - counts[2]) * block)
                        .setAvailable(counts[3] * block))
                .addUsage(Csi.VolumeStats.Usage.newBuilder()
                        .setUnit(Csi.VolumeStats.Unit.INODES)
                        .setTotal(counts[4])
                        .setUsed(counts[4] - counts[5])
                        .setAvailable(counts[5]))
                .build();
    }
}
