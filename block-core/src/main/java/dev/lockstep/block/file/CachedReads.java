package dev.lockstep.block.file;

import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.Set;

/// Reads a buffered file without waiting for its drive. Thread-safe.
///
/// For a read of a hole the kernel allocates and clears pages, which evict useful ones and cost several times as much
/// as `SEEK_DATA`. Once reads return zeroes, each therefore looks for a hole first. That stops when the searches find
/// data, or are slow, as in the unwritten extents of a preallocated file.
final class CachedReads {
    /// The largest read on a thread that must not block. Copying it takes about 100 us.
    private static final int BYTES_MAX = 1 << 20;

    /// The file systems on which `SEEK_DATA` waits for neither a server nor write-back.
    private static final Set<Long> SEEKING_FILE_SYSTEMS = Set.of(Posix.EXT4_MAGIC, Posix.XFS_MAGIC);

    /// A search that takes longer costs more than the read that it replaces.
    private static final long SLOW_NANOS = 15_000;

    /// This many consecutive searches that were slow or found data begin a pause.
    private static final int MISSES_MAX = 8;

    /// A pause lasts for one read of zeroes for each such part of the last search, so searches cost little.
    private static final long NANOS_PER_PAUSED_READ = 16;

    private static final int PAUSE_READS_MIN = 32;
    private static final int PAUSE_READS_MAX = 1 << 14;

    private final OpenFile file;
    private final boolean canSeek;

    // The remaining fields are hints, so races are harmless.

    /// The number of reads that must begin with zeroes before the next search.
    private int pausedReads = PAUSE_READS_MIN;

    private int misses;

    CachedReads(OpenFile file) {
        this.file = file;
        canSeek = file.local() && !file.device() && SEEKING_FILE_SYSTEMS.contains(Posix.fileSystem(file.fd()));
    }

    /// Fills the buffer without changing its position, or returns false if that needs a blocking call.
    ///
    /// @param maySeek false while another request may hold the inode lock, for which `lseek` would wait
    boolean read(long offset, ByteBuffer target, boolean maySeek) {
        int count = target.remaining();
        if (count > BYTES_MAX || !target.isDirect()) {
            return false;
        }
        if (file.inMemory()) {
            return Posix.preadNow(file.fd(), Transfers.address(target), count, offset) == count;
        }
        if (!file.noWait()) {
            return false;
        }
        if (pausedReads <= 0 && canSeek && maySeek && isHole(offset, offset + count)) {
            Zeroes.put(target.duplicate());
            return true;
        }
        if (Posix.preadNoWaitNow(file.fd(), Transfers.address(target), count, offset) != count) {
            PageCache.recordMiss();
            return false;
        }
        if (pausedReads > 0 && count >= Long.BYTES && target.getLong(target.position()) == 0) {
            pausedReads--;
        }
        return true;
    }

    /// Asks the file system each time, because another process may write the file.
    private boolean isHole(long offset, long end) {
        long begin = System.nanoTime();
        long data = Posix.seekDataNow(file.fd(), offset);
        // What another program has truncated is not a hole: reading it must fail.
        boolean isHole = (Errno.ENXIO.is(data) ? Posix.cachedLength(file.fd()) : data) >= end;
        long nanos = System.nanoTime() - begin;
        misses = isHole && nanos < SLOW_NANOS ? 0 : misses + 1;
        if (misses >= MISSES_MAX) {
            // The first search after a pause is slow, because the processor's caches are cold.
            misses = 0;
            pausedReads = Math.clamp(nanos / NANOS_PER_PAUSED_READ, PAUSE_READS_MIN, PAUSE_READS_MAX);
        }
        return isHole;
    }
}
