package dev.lockstep.export.vhost;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.file.Files;
import java.nio.file.attribute.BasicFileAttributes;

/// A part of a file that this process and the front end both map.
///
/// If the front end truncates the file, a load, a plain store or a copy throws [InternalError], but an atomic update
/// kills the JVM. So does any access after [#close].
///
/// @param mapping the whole file, because a file of huge pages can be mapped and unmapped only in whole pages
/// @param bytes the part that is used
record SharedMemory(MemorySegment mapping, MemorySegment bytes) implements AutoCloseable {
    /// The address space that the memory of one guest may take: 16 TiB.
    static final long BYTES_MAX = 1L << 44;

    private static final int PROT_READ_WRITE = 3;
    private static final int MAP_SHARED = 1;
    private static final int MFD_CLOEXEC = 1;
    private static final int F_GET_SEALS = 1034;
    private static final int F_SEAL_SHRINK = 2;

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

    /// Maps a range of a file. The descriptor may be closed afterwards.
    @SuppressWarnings("restricted")
    static SharedMemory map(Descriptor file, long offset, long length) throws IOException {
        BasicFileAttributes attributes = Files.readAttributes(file.path(), BasicFileAttributes.class);
        // A DAX device reports no size.
        long fileBytes = attributes.isRegularFile() ? attributes.size() : offset + length;
        if (offset < 0 || length <= 0 || fileBytes < length || offset > fileBytes - length || fileBytes > BYTES_MAX) {
            throw new ProtocolViolation("cannot map %d bytes at offset %d of a file of %d bytes"
                    .formatted(length, offset, attributes.size()));
        }
        long address = Syscall.check(
                MMAP.call(0, fileBytes, PROT_READ_WRITE, MAP_SHARED, file.number(), 0), "cannot map shared memory");
        MemorySegment mapping = MemorySegment.ofAddress(address).reinterpret(fileBytes);
        return new SharedMemory(mapping, mapping.asSlice(offset, length));
    }

    @Override
    public void close() {
        long _ = MUNMAP.call(mapping.address(), mapping.byteSize(), 0);
    }
}
