package dev.lockstep.block.filter.blklogwrites;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.concurrent.locks.ReentrantLock;

/// The writer of a dm-log-writes log.
final class WriteLog {
    private final Gate log;
    private final int sectorBytes;
    private final long updateInterval;

    /// Guards: all fields below, and writes to the log. Also held during a flush of the disk, so that the flush's
    /// entry precedes those of later writes.
    private final ReentrantLock lock = new ReentrantLock(true);

    private long entries;
    private long nextSector;

    /// @param append whether to continue an existing log
    WriteLog(Gate log, int sectorBytes, long updateInterval, boolean append) throws BlockException {
        this.log = log;
        this.updateInterval = updateInterval;
        nextSector = 1;
        if (!append) {
            this.sectorBytes = sectorBytes;
            update();
            return;
        }
        Superblock found = Superblock.read(log);
        this.sectorBytes = found.sectorBytes();
        while (entries < found.entries()) {
            nextSector += 1 + LogEntry.read(log, nextSector, this.sectorBytes).dataSectors();
            entries++;
        }
    }

    /// The alignment of requests.
    int sectorBytes() {
        return sectorBytes;
    }

    /// Logs a completed write.
    void write(long offset, ByteBuffer data, long flags) throws BlockException {
        int length = data.remaining();
        lock.lock();
        try {
            long at = place(offset, length, flags);
            log.write(at + sectorBytes, data, WriteFlag.NONE);
            ended(length);
        } finally {
            lock.unlock();
        }
    }

    /// Logs a completed zero request.
    void zero(long offset, long length, long flags) throws BlockException {
        lock.lock();
        try {
            long at = place(offset, length, flags);
            log.zero(at + sectorBytes, length, WriteFlag.UNMAP);
            ended(length);
        } finally {
            lock.unlock();
        }
    }

    /// Logs a completed discard.
    void discard(long offset, long length) throws BlockException {
        lock.lock();
        try {
            place(offset, length, LogEntry.DISCARD);
            ended(0);
        } finally {
            lock.unlock();
        }
    }

    /// Executes a flush of the disk and logs it. Nothing else is logged meanwhile.
    void flush(IoAction<BlockException> flush) throws BlockException {
        lock.lock();
        try {
            flush.run();
            place(0, 0, LogEntry.FLUSH);
            ended(0);
            update();
        } finally {
            lock.unlock();
        }
    }

    /// Updates the superblock with the final entry count.
    void close() throws BlockException {
        lock.lock();
        try {
            update();
        } finally {
            lock.unlock();
        }
    }

    /// Reserves space for an entry with data, and writes its header.
    ///
    /// @return its position in the log
    private long place(long offset, long length, long flags) throws BlockException {
        LogEntry entry = LogEntry.of(offset / sectorBytes, length / sectorBytes, flags);
        long at = nextSector * sectorBytes;
        log.grow(at + (1 + entry.dataSectors()) * sectorBytes);
        log.write(at, entry.encode(sectorBytes), WriteFlag.NONE);
        return at;
    }

    private void ended(long dataBytes) throws BlockException {
        nextSector += 1 + dataBytes / sectorBytes;
        entries++;
        if (entries % updateInterval == 0) {
            update();
        }
    }

    private void update() throws BlockException {
        log.grow(sectorBytes);
        log.write(0, new Superblock(entries, sectorBytes).encode(), WriteFlag.NONE);
        log.flush();
    }
}
