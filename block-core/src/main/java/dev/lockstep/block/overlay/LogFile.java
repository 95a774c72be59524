package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Digests;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.locks.ReentrantLock;

/// The file of a before-image log: numbered slots of one block each, allocated in ascending order.
/// Thread-safe.
///
/// A durable file starts with a header block and has a block of records before each 128 slots. A
/// volatile file has only slots.
final class LogFile {
    static final int BLOCK_BYTES = 4096;

    /// Slots in a segment, and records in its first block.
    static final int SEGMENT_SLOTS = 128;

    private static final long SEGMENT_BYTES = (SEGMENT_SLOTS + 1L) * BLOCK_BYTES;

    /// The file is extended sparsely, by doubling, and by at most this much.
    private static final long GROWTH_BYTES_MAX = 1L << 30;

    private final Gate file;
    private final boolean durable;

    private final ReentrantLock lock = new ReentrantLock();

    /// First slots of allocations whose write failed, by their length. Guarded by `lock`.
    private final Map<Integer, Deque<Integer>> unused = new HashMap<>();

    /// Guarded by `lock`.
    private int nextSlot;

    LogFile(Gate file, boolean durable) {
        this.file = file;
        this.durable = durable;
    }

    Gate device() {
        return file;
    }

    /// Returns the CRC-32C of the block at `index` in a buffer.
    static int checksum(ByteBuffer blocks, int index) {
        return Digests.crc32c(blocks.slice(index * BLOCK_BYTES, BLOCK_BYTES));
    }

    /// Returns the file offset of the block that holds record `index`.
    static long recordBlockOffset(long index) {
        return BLOCK_BYTES + index / SEGMENT_SLOTS * SEGMENT_BYTES;
    }

    long slotOffset(long slot) {
        return durable ? recordBlockOffset(slot) + (1 + slot % SEGMENT_SLOTS) * BLOCK_BYTES : slot * BLOCK_BYTES;
    }

    /// Marks a slot that a recovered record refers to as allocated, and all before it.
    void occupy(int slot) {
        lock.lock();
        try {
            nextSlot = Math.max(nextSlot, slot + 1);
        } finally {
            lock.unlock();
        }
    }

    /// Writes whole blocks to consecutive free slots.
    ///
    /// @param now whether to give up instead of blocking
    /// @return the first slot; -1 if the write would have blocked
    int append(ByteBuffer blocks, boolean now) throws BlockException {
        int count = blocks.remaining() / BLOCK_BYTES;
        int slot = allocate(count);
        boolean written = false;
        try {
            written = transfer(slot, blocks, (offset, part) -> write(offset, part, now));
            return written ? slot : -1;
        } finally {
            if (!written) {
                free(slot, count);
            }
        }
    }

    /// Reads whole blocks from consecutive slots.
    ///
    /// @param now whether to return false instead of blocking
    boolean read(int slot, ByteBuffer blocks, boolean now) throws BlockException {
        return transfer(slot, blocks, (offset, part) -> {
            if (now) {
                return file.readNow(offset, part);
            }
            file.read(offset, part);
            return true;
        });
    }

    /// Writes at a file offset, and extends a durable file as needed.
    ///
    /// @param now whether to return false instead of blocking
    boolean write(long offset, ByteBuffer bytes, boolean now) throws BlockException {
        long end = offset + bytes.remaining();
        if (now) {
            return end <= file.size() && file.writeNow(offset, bytes);
        }
        if (end > file.size()) {
            file.grow(end + Math.min(end, GROWTH_BYTES_MAX));
        }
        file.write(offset, bytes, WriteFlag.NONE);
        return true;
    }

    private interface Transfer {
        boolean run(long offset, ByteBuffer part) throws BlockException;
    }

    private boolean transfer(int slot, ByteBuffer blocks, Transfer transfer) throws BlockException {
        int count = blocks.remaining() / BLOCK_BYTES;
        for (int done = 0; done < count; ) {
            int step = durable ? Math.min(count - done, SEGMENT_SLOTS - (slot + done) % SEGMENT_SLOTS) : count;
            ByteBuffer part = blocks.slice(blocks.position() + done * BLOCK_BYTES, step * BLOCK_BYTES);
            if (!transfer.run(slotOffset(slot + done), part)) {
                return false;
            }
            done += step;
        }
        return true;
    }

    private int allocate(int count) throws BlockException {
        lock.lock();
        try {
            Deque<Integer> reusable = unused.get(count);
            if (reusable != null && !reusable.isEmpty()) {
                return reusable.pop();
            }
            if (nextSlot > Integer.MAX_VALUE - count) {
                throw new BlockException(Kind.NO_SPACE, file.description() + ": the buffers are full at 8 TiB");
            }
            nextSlot += count;
            return nextSlot - count;
        } finally {
            lock.unlock();
        }
    }

    private void free(int slot, int count) {
        lock.lock();
        try {
            if (slot + count == nextSlot) {
                nextSlot = slot;
            } else {
                unused.computeIfAbsent(count, _ -> new ArrayDeque<>()).push(slot);
            }
        } finally {
            lock.unlock();
        }
    }
}
