package dev.lockstep.block.memory;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;

/// A disk that discards writes and reads as zeroes, for benchmarking the layers above it.
public final class NullDevice implements BlockDevice {

    private final long size;
    private final long latencyNanos;
    private final boolean knownZero;

    /// Creates a disk of `size` bytes.
    ///
    /// @param latency how long each request takes
    /// @param knownZero whether extent queries report the disk as zeroes
    public NullDevice(long size, Duration latency, boolean knownZero) {
        this.size = size;
        this.latencyNanos = latency.toNanos();
        this.knownZero = knownZero;
    }

    @Override
    public String description() {
        return "null";
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public void read(long offset, ByteBuffer target) {
        pause();
        Zeroes.put(target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
        pause();
        source.position(source.limit());
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) {
        pause();
    }

    @Override
    public void discard(long offset, long length) {
        pause();
    }

    @Override
    public void flush() {
        pause();
    }

    @Override
    public List<Extent> extents(long offset, long length) {
        Extent.Kind kind = knownZero ? Extent.Kind.ZERO : Extent.Kind.DATA;
        return List.of(Extent.of(offset, length, kind));
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        if (latencyNanos > 0) {
            return false;
        }
        Zeroes.put(target);
        return true;
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        if (latencyNanos > 0) {
            return false;
        }
        source.position(source.limit());
        return true;
    }

    @Override
    public void close() {}

    /// The full latency applies even if the thread wakes early.
    private void pause() {
        long end = System.nanoTime() + latencyNanos;
        for (long left = latencyNanos; left > 0; left = end - System.nanoTime()) {
            LockSupport.parkNanos(left);
        }
    }
}
