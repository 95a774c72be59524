package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.file.Files;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.concurrent.atomic.AtomicInteger;

/// A part of a file that this process and the front end both map.
///
/// If the front end truncates the file, or a page is missing and the host has no free huge page, a load, a plain store
/// or a copy throws [InternalError], but an atomic update kills the JVM. So does any access after the unmapping.
///
/// @param mapping the pages that contain the part
/// @param bytes the part that is used
/// @param users the reference count, in which the creator has 1 until [#close]
record SharedMemory(MemorySegment mapping, MemorySegment bytes, AtomicInteger users) implements AutoCloseable {
    /// The address space that the memory of one guest may take: 64 TiB, which is half of a process's on x86-64.
    static final long BYTES_MAX = 1L << 46;

    private static final int PROT_READ_WRITE = 3;
    private static final int MAP_SHARED = 1;
    private static final int MAP_NORESERVE = 0x4000;
    private static final int MADV_DONTDUMP = 16;
    private static final long HUGETLBFS_MAGIC = 0x958458f6L;
    private static final int MFD_CLOEXEC = 1;
    private static final int F_GET_SEALS = 1034;
    private static final int F_SEAL_SHRINK = 2;

    /// More than the size of `struct statfs`, which begins with the type and the block size.
    private static final int STATFS_BYTES = 256;

    /// A multiple of the alignment that any DAX device requires. A mapping may extend beyond the device's end.
    private static final long DAX_PAGE_BYTES = 1 << 30;

    private static final Syscall MMAP = Syscall.ofLong("mmap");
    private static final Syscall MUNMAP = Syscall.ofInt("munmap");

    /// Creates a sparse file in memory.
    static Descriptor createFile(long bytes) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            Descriptor file = Descriptor.of(
                    Syscall.ofInt("memfd_create").call(Libc.text(arena, "lockstep-vhost-user"), MFD_CLOEXEC, 0),
                    "cannot create shared memory");
            long result = Syscall.ofInt("ftruncate").call(file.number(), bytes, 0);
            if (result < 0) {
                file.close();
            }
            long _ = Syscall.check(result, "cannot size shared memory");
            return file;
        }
    }

    /// Returns whether a file is sealed against truncation.
    static boolean isSealed(Descriptor file) {
        int seals = Libc.call("fcntl", file.number(), F_GET_SEALS);
        return seals > 0 && (seals & F_SEAL_SHRINK) != 0;
    }

    /// Maps a range of a file, without reserving huge pages for it, and excludes it from core dumps. The descriptor may
    /// be closed afterwards.
    @SuppressWarnings("restricted")
    static SharedMemory map(Descriptor file, long offset, long length) throws IOException {
        BasicFileAttributes attributes = Files.readAttributes(file.path(), BasicFileAttributes.class);
        // A DAX device reports no size.
        long fileBytes = attributes.isRegularFile() ? attributes.size() : offset + length;
        boolean isInFile = offset >= 0 && length <= fileBytes && offset <= fileBytes - length;
        if (length <= 0 || length > BYTES_MAX || !isInFile) {
            throw new ProtocolViolation("cannot map %d bytes at offset %d of a file of %d bytes"
                    .formatted(length, offset, attributes.size()));
        }
        long pageBytes = attributes.isRegularFile() ? pageBytes(file) : DAX_PAGE_BYTES;
        long skipped = offset % pageBytes;
        long mapped = Math.ceilDiv(skipped + length, pageBytes) * pageBytes;
        long address = Syscall.check(
                MMAP.call(0, mapped, PROT_READ_WRITE, MAP_SHARED | MAP_NORESERVE, file.number(), offset - skipped),
                "cannot map %d bytes of shared memory".formatted(length));
        int _ = Libc.call("madvise", address, mapped, MADV_DONTDUMP);
        MemorySegment mapping = MemorySegment.ofAddress(address).reinterpret(mapped);
        return new SharedMemory(mapping, mapping.asSlice(skipped, length), new AtomicInteger(1));
    }

    /// Returns the unit in which a regular file is mapped and unmapped.
    private static long pageBytes(Descriptor file) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment fileSystem = arena.allocate(STATFS_BYTES, Long.BYTES);
            int _ = Libc.call("fstatfs", file.number(), fileSystem.address());
            boolean isHuge = fileSystem.getAtIndex(JAVA_LONG, 0) == HUGETLBFS_MAGIC;
            return isHuge ? fileSystem.getAtIndex(JAVA_LONG, 1) : Libc.PAGE_BYTES;
        }
    }

    @Override
    public void close() {
        addUsers(-1);
    }

    /// Changes the number of users, and unmaps the pages if none is left. Thread-safe.
    void addUsers(int count) {
        if (users.addAndGet(count) == 0) {
            long _ = MUNMAP.call(mapping.address(), mapping.byteSize(), 0);
        }
    }
}
