package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// Bindings for the file system calls of 64-bit Linux, without any policy.
///
/// A failed call returns a negated error number. Methods named `...Now` are for hot paths: they
/// never allocate, and on failure the caller falls back to the blocking call.
///
/// Addresses are passed as numbers; the caller keeps the memory alive.
@SuppressWarnings("restricted") // memory is given by its address
final class Posix {
    private static final boolean ARM = System.getProperty("os.arch").equals("aarch64");

    // fcntl.h; the values of x86_64 and aarch64 differ only in O_DIRECT
    static final int O_RDONLY = 0;
    static final int O_RDWR = 2;
    static final int O_CREAT = 0x40;
    static final int O_EXCL = 0x80;
    static final int O_NONBLOCK = 0x800;
    static final int O_CLOEXEC = 0x80000;
    static final int O_DIRECT = ARM ? 0x10000 : 0x4000;
    static final int O_TMPFILE = ARM ? 0x404000 : 0x410000;

    // unistd.h, linux/falloc.h, sys/mman.h, linux/fs.h
    static final int SEEK_END = 2;
    static final int SEEK_DATA = 3;
    static final int SEEK_HOLE = 4;
    static final int FALLOC_FL_KEEP_SIZE = 0x01;
    static final int FALLOC_FL_PUNCH_HOLE = 0x02;
    static final int FALLOC_FL_ZERO_RANGE = 0x10;
    static final int MFD_CLOEXEC = 1;
    static final int RWF_NOWAIT = 0x8;
    static final int BLKROGET = 0x125e;
    static final int BLKSSZGET = 0x1268;
    static final long BLKGETSIZE64 = 0x80081272L;
    static final int BLKDISCARD = 0x1277;
    static final int BLKZEROOUT = 0x127f;

    // linux/magic.h
    static final long EXT4_MAGIC = 0xef53L;
    static final long XFS_MAGIC = 0x58465342L;
    static final long BTRFS_MAGIC = 0x9123683eL;
    static final long TMPFS_MAGIC = 0x01021994L;
    static final long RAMFS_MAGIC = 0x858458f6L;

    private static final long SYS_CACHESTAT = 451; // on all architectures

    // asm/unistd.h: the C library has no functions for these
    private static final int SYS_IO_SETUP = ARM ? 0 : 206;
    private static final int SYS_IO_SUBMIT = ARM ? 2 : 209;
    private static final int SYS_IO_GETEVENTS = ARM ? 4 : 208;

    private static final long RUSAGE_THREAD = 1;
    private static final int F_OFD_GETLK = 36;
    private static final int F_OFD_SETLK = 37;
    private static final short F_RDLCK = 0;
    private static final short F_WRLCK = 1;
    private static final short F_UNLCK = 2;
    private static final int SYNC_FILE_RANGE_WRITE = 2;
    private static final int POSIX_FADV_DONTNEED = 4;
    private static final int AT_EMPTY_PATH = 0x1000;
    private static final int AT_STATX_FORCE_SYNC = 0x2000;
    private static final int AT_STATX_DONT_SYNC = 0x4000;
    private static final int STATX_SIZE = 0x200;
    private static final int STATX_BLOCKS = 0x400;
    private static final int STATX_BASIC_STATS = 0x7ff;
    private static final int STATX_BTIME = 0x800;
    private static final int STATX_DIOALIGN = 0x2000;

    private static final Libc.Function OPEN = Libc.function("open");
    private static final Libc.Function CLOSE = Libc.function("close");
    private static final Libc.Function PREAD = Libc.function("pread64");
    private static final Libc.Function PWRITE = Libc.function("pwrite64");
    private static final Libc.Function PREADV2 = Libc.function("preadv2");
    private static final Libc.Function FDATASYNC = Libc.function("fdatasync");
    private static final Libc.Function SYNC_FILE_RANGE = Libc.function("sync_file_range");
    private static final Libc.Function FADVISE = Libc.function("posix_fadvise");
    private static final Libc.Function FALLOCATE = Libc.function("fallocate");
    private static final Libc.Function FTRUNCATE = Libc.function("ftruncate");
    private static final Libc.Function LSEEK = Libc.function("lseek");
    private static final Libc.Function STATX = Libc.function("statx");
    private static final Libc.Function FSTATFS = Libc.function("fstatfs");
    private static final Libc.Function IOCTL = Libc.function("ioctl");
    private static final Libc.Function FCNTL = Libc.function("fcntl");
    private static final Libc.Function MEMFD_CREATE = Libc.function("memfd_create");
    private static final Libc.Function GETRUSAGE = Libc.function("getrusage");
    private static final Libc.Function SYSCALL = Libc.function("syscall");

    /// A file's type, allocation and `O_DIRECT` alignment.
    ///
    /// @param allocated the allocated space in bytes
    /// @param directAlignment in bytes, for offsets, lengths and memory; 0 if unknown
    record Stat(
            boolean regular, boolean block, boolean character, boolean directory, long allocated, int directAlignment) {
        private static final int BYTES = 256;
        private static final int MODE = 28;
        private static final int BLOCKS = 48;
        private static final int BLOCK_BYTES = 512;
        private static final int DIO_MEM_ALIGN = 152;
        private static final int DIO_OFFSET_ALIGN = 156;

        private static Stat of(ByteBuffer statx) {
            int type = statx.getShort(MODE) & 0xf000;
            return new Stat(
                    type == 0x8000,
                    type == 0x6000,
                    type == 0x2000,
                    type == 0x4000,
                    statx.getLong(BLOCKS) * BLOCK_BYTES,
                    Math.max(statx.getInt(DIO_MEM_ALIGN), statx.getInt(DIO_OFFSET_ALIGN)));
        }
    }

    private Posix() {}

    static int open(String path, int flags, int mode) {
        try (Arena arena = Arena.ofConfined()) {
            int fd = intCall(OPEN, Libc.text(arena, path), flags, mode);
            return (flags & O_NONBLOCK) != 0 && Errno.EAGAIN.is(fd) ? Leases.openAfterBreak(path, flags) : fd;
        }
    }

    static int close(int fd) {
        return intCall(CLOSE, fd);
    }

    static long pread(int fd, long address, long length, long offset) {
        return call(PREAD, fd, address, length, offset, 0);
    }

    static long pwrite(int fd, long address, long length, long offset) {
        return call(PWRITE, fd, address, length, offset, 0);
    }

    /// Reads the first byte with `RWF_NOWAIT`.
    static long probeNoWait(int fd) {
        try (Arena arena = Arena.ofConfined()) {
            long iovec = Scratch.ofThread().iovec(arena.allocate(1).address(), 1);
            return call(PREADV2, fd, iovec, 1, 0, RWF_NOWAIT);
        }
    }

    /// Reads what is in the page cache and never waits for a disk.
    static long preadNoWaitNow(int fd, long address, long length, long offset) {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return -1;
        }
        try {
            long iovec = scratch.iovec(address, length);
            return PREADV2.call(scratch.errno, fd, iovec, 1, offset, RWF_NOWAIT, 0);
        } finally {
            scratch.release();
        }
    }

    /// Returns whether a range is entirely in the page cache, according to `cachestat` (Linux 6.5).
    /// Some pages may still be loading.
    static boolean isCachedNow(int fd, long offset, long length) {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return false;
        }
        try {
            long range = scratch.cacheRange(offset, length);
            long result = SYSCALL.call(scratch.errno, SYS_CACHESTAT, fd, range, scratch.cacheStat(), 0, 0);
            return result == 0 && scratch.cachedPages() >= FileSpace.pages(offset, length);
        } finally {
            scratch.release();
        }
    }

    static long preadNow(int fd, long address, long length, long offset) {
        return now(PREAD, fd, address, length, offset);
    }

    static long pwriteNow(int fd, long address, long length, long offset) {
        return now(PWRITE, fd, address, length, offset);
    }

    private static long now(Libc.Function function, int fd, long address, long length, long offset) {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return -1;
        }
        try {
            return function.call(scratch.errno, fd, address, length, offset, 0, 0);
        } finally {
            scratch.release();
        }
    }

    static int fdatasync(int fd) {
        return intCall(FDATASYNC, fd);
    }

    /// Starts writeback of all dirty pages of a file.
    static int startWriteback(int fd) {
        return intCall(SYNC_FILE_RANGE, fd, 0, 0, SYNC_FILE_RANGE_WRITE, 0);
    }

    /// Evicts the pages of a file that are neither dirty nor mapped.
    static void evictCleanPages(int fd) {
        int _ = intCall(FADVISE, fd, 0, 0, POSIX_FADV_DONTNEED, 0);
    }

    static int fallocate(int fd, int mode, long offset, long length) {
        return intCall(FALLOCATE, fd, mode, offset, length, 0);
    }

    static int ftruncate(int fd, long length) {
        return intCall(FTRUNCATE, fd, length);
    }

    static long lseek(int fd, long offset, int whence) {
        return call(LSEEK, fd, offset, whence, 0, 0);
    }

    /// Returns the offset of the first data at or after an offset, or a failure.
    static long seekDataNow(int fd, long offset) {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return -1;
        }
        try {
            return scratch.resultOf(LSEEK.call(scratch.errno, fd, offset, SEEK_DATA, 0, 0, 0));
        } finally {
            scratch.release();
        }
    }

    /// Returns the status of an open descriptor. It fails on a file system that has shut down after an error.
    ///
    /// @param name names the file in an error
    static Stat stat(int fd, String name) throws BlockException {
        return stat(fd, name, 0, STATX_BASIC_STATS | STATX_DIOALIGN);
    }

    /// Returns the allocated space as this host knows it, in bytes, or -1. It never waits for a server.
    static long cachedAllocation(int fd) {
        try {
            return stat(fd, "", AT_STATX_DONT_SYNC, STATX_BLOCKS).allocated();
        } catch (BlockException _) {
            return -1;
        }
    }

    /// Fetches the length and the allocated space from the file's server, and returns whether that has succeeded.
    static boolean fetchAttributes(int fd) {
        try {
            Stat _ = stat(fd, "", AT_STATX_FORCE_SYNC, STATX_SIZE | STATX_BLOCKS);
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    private static Stat stat(int fd, String name, int flags, int mask) throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment out = arena.allocate(Stat.BYTES, Long.BYTES);
            long here = Libc.text(arena, "");

            int result = intCall(STATX, fd, here, AT_EMPTY_PATH | flags, mask, out.address());
            if (result < 0) {
                throw new BlockException(
                        Errno.kind(result), "cannot read the attributes of %s: %s".formatted(name, Errno.text(result)));
            }
            return Stat.of(fields(out));
        }
    }

    /// Whether the file system reports a time of birth for the file at an absolute path.
    static boolean hasBirthTime(String path) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment out = arena.allocate(Stat.BYTES, Long.BYTES);
            int result = intCall(STATX, 0, Libc.text(arena, path), 0, STATX_BTIME, out.address());
            return result == 0 && (fields(out).getInt(0) & STATX_BTIME) != 0;
        }
    }

    /// Returns the length of a regular file as this host knows it, or -1. It never waits for a disk or a server.
    static long cachedLength(int fd) {
        Scratch lent = Scratch.take();
        Scratch scratch = lent == null ? Scratch.ofThread() : lent;
        try {
            int flags = AT_EMPTY_PATH | AT_STATX_DONT_SYNC;
            int result =
                    (int) STATX.call(scratch.errno, fd, scratch.emptyText(), flags, STATX_SIZE, scratch.statx(), 0);
            return result < 0 ? -1 : scratch.statxSize();
        } finally {
            scratch.release();
        }
    }

    /// The magic number of the file system that a file is on.
    static long fileSystem(int fd) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment out = arena.allocate(Stat.BYTES, Long.BYTES);
            int result = intCall(FSTATFS, fd, out.address());
            return result < 0 ? result : fields(out).getLong(0);
        }
    }

    /// Calls an ioctl that returns a 32-bit or 64-bit number.
    static long ioctlNumber(int fd, long request) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment out = arena.allocate(Long.BYTES, Long.BYTES);
            int result = intCall(IOCTL, fd, request, out.address());
            return result < 0 ? result : fields(out).getLong(0);
        }
    }

    /// Calls an ioctl that takes a range as `uint64_t[2]`.
    static int ioctlRange(int fd, long request, long offset, long length) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment range = arena.allocate(2 * Long.BYTES, Long.BYTES);
            fields(range).putLong(offset).putLong(length);
            return intCall(IOCTL, fd, request, range.address());
        }
    }

    /// An ioctl that reads or fills a structure of 32-bit fields.
    static int ioctlInts(int fd, long request, int[] values) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment memory = arena.allocate((long) values.length * Integer.BYTES, Long.BYTES);
            fields(memory).asIntBuffer().put(values);
            int result = intCall(IOCTL, fd, request, memory.address());
            fields(memory).asIntBuffer().get(values);
            return result;
        }
    }

    /// Locks one byte for this descriptor, shared with other readers of the byte.
    static int lockByte(int fd, long position) {
        return lockByte(fd, position, false);
    }

    /// Locks one byte for this descriptor, which must be writable for an exclusive lock.
    static int lockByte(int fd, long position, boolean exclusive) {
        try (Arena arena = Arena.ofConfined()) {
            return intCall(
                    FCNTL,
                    fd,
                    F_OFD_SETLK,
                    flock(arena, exclusive ? F_WRLCK : F_RDLCK, position, 1).address());
        }
    }

    /// Releases this descriptor's locks on a range.
    ///
    /// @param length the number of bytes; 0 for everything from the position on
    static void unlock(int fd, long position, long length) {
        try (Arena arena = Arena.ofConfined()) {
            int _ = intCall(
                    FCNTL,
                    fd,
                    F_OFD_SETLK,
                    flock(arena, F_UNLCK, position, length).address());
        }
    }

    /// Whether another descriptor holds a lock on this byte: 1, 0 or a failure.
    static int byteIsLocked(int fd, long position) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment lock = flock(arena, F_WRLCK, position, 1);
            int result = intCall(FCNTL, fd, F_OFD_GETLK, lock.address());
            if (result < 0) {
                return result;
            }
            return fields(lock).getShort(0) == F_UNLCK ? 0 : 1;
        }
    }

    /// Returns the calling thread's number of voluntary context switches, or -1 if it is unknown.
    static long waitsOfThread() {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return -1;
        }
        try {
            int result = (int) GETRUSAGE.call(scratch.errno, RUSAGE_THREAD, scratch.rusage(), 0, 0, 0, 0);
            return result < 0 ? -1 : scratch.voluntarySwitches();
        } finally {
            scratch.release();
        }
    }

    /// Creates a native AIO context and returns its handle.
    static long ioSetup(int requestsMax) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment out = arena.allocate(Long.BYTES, Long.BYTES);
            long result = call(SYSCALL, SYS_IO_SETUP, requestsMax, out.address(), 0, 0);
            return result < 0 ? result : fields(out).getLong(0);
        }
    }

    /// Submits AIO requests.
    ///
    /// @param list the address of `count` pointers to `struct iocb`
    /// @return how many the kernel accepted
    static long ioSubmit(long context, int count, long list) {
        Scratch scratch = Scratch.take();
        if (scratch == null) {
            return -1;
        }
        try {
            return SYSCALL.call(scratch.errno, SYS_IO_SUBMIT, context, count, list, 0, 0);
        } finally {
            scratch.release();
        }
    }

    /// Waits for at least one AIO completion.
    ///
    /// @param events the address of `max` times `struct io_event`
    /// @param timeout the address of a `struct timespec`, or 0 for no limit
    /// @return the number of completions
    static int ioGetevents(long context, int max, long events, long timeout) {
        Scratch scratch = Scratch.ofThread();
        long result = SYSCALL.call(scratch.errno, SYS_IO_GETEVENTS, context, 1, max, events, timeout);
        return (int) scratch.resultOf(result);
    }

    static int memfdCreate(String name) {
        try (Arena arena = Arena.ofConfined()) {
            return intCall(MEMFD_CREATE, Libc.text(arena, name), MFD_CLOEXEC);
        }
    }

    static void fillWithZeroes(long address, long length) {
        MemorySegment.ofAddress(address).reinterpret(length).fill((byte) 0);
    }

    /// struct flock { short type, whence; off_t start, length; pid_t pid; } A lock on a range, or
    /// on all that follows `position` if `length` is 0.
    private static MemorySegment flock(Arena arena, short type, long position, long length) {
        MemorySegment lock = arena.allocate(32, Long.BYTES);
        fields(lock).putShort(0, type).putLong(8, position).putLong(16, length);
        return lock;
    }

    /// Returns a view of a C structure. It is a buffer because the JVM generates code for each
    /// value type that is accessed through a segment.
    private static ByteBuffer fields(MemorySegment memory) {
        return memory.asByteBuffer().order(ByteOrder.nativeOrder());
    }

    private static long call(Libc.Function function, long a, long b, long c, long d, long e) {
        Scratch scratch = Scratch.ofThread();
        return scratch.resultOf(function.call(scratch.errno, a, b, c, d, e, 0));
    }

    /// Calls a function whose result is an `int`.
    private static int intCall(Libc.Function function, long a, long b, long c, long d, long e) {
        Scratch scratch = Scratch.ofThread();
        int result = (int) function.call(scratch.errno, a, b, c, d, e, 0);
        return (int) scratch.resultOf(result);
    }

    private static int intCall(Libc.Function function, long a) {
        return intCall(function, a, 0, 0, 0, 0);
    }

    private static int intCall(Libc.Function function, long a, long b) {
        return intCall(function, a, b, 0, 0, 0);
    }

    private static int intCall(Libc.Function function, long a, long b, long c) {
        return intCall(function, a, b, c, 0, 0);
    }
}
