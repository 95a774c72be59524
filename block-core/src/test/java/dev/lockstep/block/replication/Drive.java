package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;

/// A sparse, growing file on a drive that fills, fails and loses unflushed sectors. Thread-safe.
final class Drive implements BlockDevice, Resizable {
    private static final int SECTOR = 512;

    enum Condition {
        GOOD,
        /// Rejects writes to sectors that were never written.
        FULL,
        FAILS_WRITES,
        /// Like a real file, it then fails every flush until the restart.
        FAILS_FLUSH
    }

    private record Write(int offset, ByteBuffer data) {}

    private final AtomicLong power;
    private final List<Write> unflushed = new ArrayList<>();
    private final BitSet allocated = new BitSet();
    private byte[] current;
    private byte[] durable;
    private boolean flushHasFailed;
    volatile Condition condition = Condition.GOOD;

    /// @param power the writes and flushes that the host's drives complete before the power fails
    Drive(int size, AtomicLong power) {
        this.power = power;
        current = new byte[size];
        durable = new byte[size];
    }

    synchronized Drive copy() {
        Drive copy = new Drive(0, power);
        copy.current = current.clone();
        copy.durable = current.clone();
        copy.allocated.or(allocated);
        return copy;
    }

    /// After a power cut or a failed flush, each unflushed sector may be lost.
    synchronized void restart(Random random) {
        if (power.get() < 0 || flushHasFailed) {
            for (Write write : unflushed) {
                for (int at = 0, length; at < write.data().limit(); at += length) {
                    length = Math.min(write.data().limit() - at, SECTOR - (write.offset() + at) % SECTOR);
                    if (random.nextBoolean()) {
                        System.arraycopy(write.data().array(), at, durable, write.offset() + at, length);
                    }
                }
            }
            unflushed.clear();
            current = durable.clone();
        }
        flushHasFailed = false;
    }

    @Override
    public String description() {
        return "drive";
    }

    @Override
    public synchronized long size() {
        return current.length;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public synchronized void read(long offset, ByteBuffer target) {
        target.put(current, (int) offset, target.remaining());
    }

    @Override
    public synchronized void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int first = (int) offset / SECTOR;
        int end = Math.ceilDiv((int) offset + source.remaining(), SECTOR);
        if (power.decrementAndGet() < 0 || condition == Condition.FAILS_WRITES) {
            throw new BlockException(Kind.IO, "the write has failed");
        }
        if (condition == Condition.FULL && allocated.nextClearBit(first) < end) {
            throw new BlockException(Kind.NO_SPACE, "the drive is full");
        }
        allocated.set(first, end);
        byte[] bytes = new byte[source.remaining()];
        source.get(bytes);
        System.arraycopy(bytes, 0, current, (int) offset, bytes.length);
        unflushed.add(new Write((int) offset, ByteBuffer.wrap(bytes)));
        if (flags.contains(WriteFlag.FUA)) {
            flush();
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        write(offset, ByteBuffer.allocate((int) length), flags);
    }

    @Override
    public void discard(long offset, long length) {}

    @Override
    public synchronized void flush() throws BlockException {
        flushHasFailed |= power.decrementAndGet() < 0 || condition == Condition.FAILS_FLUSH;
        if (flushHasFailed) {
            throw new BlockException(Kind.IO, "the flush has failed");
        }
        unflushed.forEach(write -> System.arraycopy(
                write.data().array(), 0, durable, write.offset(), write.data().limit()));
        unflushed.clear();
    }

    @Override
    public List<Extent> extents(long offset, long length) {
        return List.of(Extent.of(offset, length, Extent.Kind.DATA));
    }

    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public synchronized void resize(long bytes) throws BlockException {
        flush();
        current = Arrays.copyOf(current, (int) bytes);
        durable = current.clone();
    }

    @Override
    public synchronized void grow(long bytes) {
        if (bytes > current.length) {
            current = Arrays.copyOf(current, (int) bytes);
            durable = Arrays.copyOf(durable, (int) bytes);
        }
    }

    @Override
    public boolean growsAhead() {
        return true;
    }

    @Override
    public void close() {}
}
