package dev.lockstep.it.combination;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Host;
import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.ValueLayout;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.Random;

/// An ext4 file system on a thin volume in memory. Its faults are the kernel's own, so they apply to every kind of I/O
/// and to every process.
final class Drive implements AutoCloseable {
    private static final long EXT4_IOC_SHUTDOWN = 0x8004587dL;
    private static final int WITHOUT_LOG_FLUSH = 2;
    private static final int SYNC_FILE_RANGE_WRITE_AND_WAIT = 7;
    private static final int O_CLOEXEC = 0x80000;

    /// The mount point.
    final Path root;

    private final Path pool;
    private final Path volume;
    private final Closer mounts = new Closer();

    Drive(Path directory) throws IOException {
        root = Files.createDirectory(directory.resolve("d"));
        pool = Files.createDirectory(directory.resolve("pool"));
        volume = pool.resolve("volume");
    }

    void format() throws Exception {
        Host.run("mount", "-t", "tmpfs", "-o", "size=2g", "pool", pool.toString());
        mounts.add(() -> Host.run("umount", "-l", pool.toString()));
        Host.run(
                "mkfs.ext4",
                "-q",
                "-b4096",
                "-m0",
                "-N512",
                "-Jsize=4",
                "-O^resize_inode",
                "-Epacked_meta_blocks=1",
                volume.toString(),
                "256M");
        // The metadata has its space, because an aborted journal can let a later fdatasync succeed without effect.
        Host.run("fallocate", "-l", "5M", volume.toString());
        mount();
        mounts.add(() -> Host.run("umount", "-l", root.toString()));
    }

    /// Fills the file system, so that writes to holes fail when they have used `freeBytes`.
    void fill(int freeBytes) throws Exception {
        // Freed blocks become available only now.
        commitJournal();
        long bytes = 0;
        for (long excess; (excess = Files.getFileStore(root).getUsableSpace() - freeBytes) > 0; ) {
            bytes += excess;
            Host.Outcome _ = Host.outcome(
                    "fallocate", "-l", "" + bytes, root.resolve("ballast").toString());
        }
    }

    /// Fills the thin pool, so that buffered writes succeed and their write-back fails.
    void exhaustPool() throws Exception {
        Host.Outcome resized;
        do {
            long used = Files.getFileStore(pool).getTotalSpace()
                    - Files.getFileStore(pool).getUsableSpace();
            // This fails if a write in the background has used more in the meantime.
            resized = Host.outcome("mount", "-o", "remount,size=" + used, pool.toString());
        } while (resized.status() != 0);
        assertEquals(0, Files.getFileStore(pool).getUsableSpace(), "the free space of the pool");
    }

    void extendPool() throws Exception {
        Host.run("mount", "-o", "remount,size=2g", pool.toString());
    }

    /// Writes back a random part of a file, as the kernel may at any time.
    void writeBackSome(Path file, Random random) throws IOException {
        long size = Files.size(file) + 1;
        call(file, "sync_file_range", random.nextLong(size), random.nextLong(size), SYNC_FILE_RANGE_WRITE_AND_WAIT);
    }

    /// Makes the lengths and the allocated blocks of all files durable, but no cached data.
    void commitJournal() throws IOException {
        call(Files.createTempFile(root, "commit", ""), "fsync");
    }

    void sync() {
        call(root, "syncfs");
    }

    /// Loses everything that is not durable, and fails all further I/O.
    void cutPower() {
        try (Arena arena = Arena.ofConfined()) {
            call(
                    root,
                    "ioctl",
                    EXT4_IOC_SHUTDOWN,
                    arena.allocateFrom(ValueLayout.JAVA_INT, WITHOUT_LOG_FLUSH).address());
        }
    }

    /// Mounts a copy of the volume, because a mapped file or another mount namespace can keep the old mount alive.
    void restart() throws Exception {
        Path copy = pool.resolve("copy");
        Host.run("umount", "-l", root.toString());
        Host.run("cp", volume.toString(), copy.toString());
        Files.move(copy, volume, StandardCopyOption.REPLACE_EXISTING);
        mount();
        Files.deleteIfExists(root.resolve("ballast"));
        commitJournal();
    }

    private void mount() throws Exception {
        Host.run(
                "mount",
                "-t",
                "ext4",
                "-o",
                "loop,noauto_da_alloc,noinit_itable,commit=600",
                volume.toString(),
                root.toString());
    }

    /// Calls a function whose first argument is a descriptor of the file.
    static void call(Path file, String function, long... arguments) {
        try (Arena arena = Arena.ofConfined()) {
            long[] all = new long[1 + arguments.length];
            all[0] = Libc.call("open", Libc.text(arena, file.toString()), O_CLOEXEC);
            System.arraycopy(arguments, 0, all, 1, arguments.length);
            int result = Libc.call(function, all);
            int _ = Libc.call("close", all[0]);
            assertEquals(0, result, function + " of " + file);
        }
    }

    @Override
    public void close() throws IOException {
        mounts.close();
    }
}
