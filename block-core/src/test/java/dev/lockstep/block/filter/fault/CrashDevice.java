package dev.lockstep.block.filter.fault;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.random.RandomGenerator;
import org.jspecify.annotations.Nullable;

/// A filter that simulates a volatile write cache and a power cut.
///
/// It keeps every value that a sector has had since the last flush, and writes to the child on a flush or with FUA.
/// [#crash] chooses for each sector which value survives, so requests can be lost, reordered or torn, but a sector
/// is never torn. Afterwards the child holds the surviving data and every request to this device fails.
public final class CrashDevice implements BlockDevice {
    /// The unit of atomic writes.
    public static final int SECTOR_BYTES = Units.SECTOR_BYTES;

    /// The limit for cached data: 64 MiB. Like a real cache, this one writes back when it is full.
    private static final int VERSIONS_MAX = (64 << 20) / SECTOR_BYTES;

    private final Gate child;

    /// Guards: everything below, and the order of what reaches the child.
    private final ReentrantLock lock = new ReentrantLock();

    /// The values written since the last flush, by sector number, oldest first. Reads return the newest.
    private final Map<Long, List<byte[]>> cache = new TreeMap<>();

    private int versions;
    private boolean crashed;

    /// A volatile cache above a disk whose size is a multiple of a sector.
    public CrashDevice(Gate child) {
        if (child.size() % SECTOR_BYTES != 0) {
            throw new IllegalArgumentException(
                    "%s: %d bytes are not whole sectors".formatted(child.description(), child.size()));
        }
        this.child = child;
    }

    /// Simulates a power failure. The disk below keeps only the writes that survive it.
    public void crash(RandomGenerator random) throws BlockException {
        lock.lock();
        try {
            crashed = true;
            for (Map.Entry<Long, List<byte[]>> sector : cache.entrySet()) {
                int survivor = random.nextInt(sector.getValue().size() + 1) - 1;
                if (survivor >= 0) {
                    store(sector.getKey(), sector.getValue().get(survivor));
                }
            }
            cache.clear();
        } finally {
            lock.unlock();
        }
    }

    @Override
    public String description() {
        return child.description();
    }

    @Override
    public long size() {
        return child.size();
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(
                child.capabilities().readOnly(),
                Capabilities.Support.NATIVE,
                Capabilities.Support.EMULATED,
                Capabilities.Support.NONE,
                1,
                false,
                4096,
                true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        lock.lock();
        try {
            checkAlive();
            long at = offset;
            while (target.hasRemaining()) {
                int start = (int) (at % SECTOR_BYTES);
                int length = Math.min(SECTOR_BYTES - start, target.remaining());
                target.put(value(at / SECTOR_BYTES), start, length);
                at += length;
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        boolean fua = flags.contains(WriteFlag.FUA);
        lock.lock();
        try {
            checkAlive();
            long at = offset;
            while (source.hasRemaining()) {
                int start = (int) (at % SECTOR_BYTES);
                int length = Math.min(SECTOR_BYTES - start, source.remaining());
                long sector = at / SECTOR_BYTES;
                byte[] value = value(sector).clone();
                source.get(value, start, length);
                if (fua) {
                    store(sector, value);
                    forget(cache.remove(sector));
                } else {
                    cache.computeIfAbsent(sector, _ -> new ArrayList<>()).add(value);
                    versions++;
                }
                at += length;
            }
            if (fua || versions > VERSIONS_MAX) {
                writeBack(versions > VERSIONS_MAX);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Never called: the gate writes zeroes.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "not supported");
    }

    @Override
    public void discard(long offset, long length) {}

    @Override
    public void flush() throws BlockException {
        lock.lock();
        try {
            checkAlive();
            writeBack(true);
        } finally {
            lock.unlock();
        }
    }

    /// Reports data everywhere, since the cache hides the child's extents.
    @Override
    public List<Extent> extents(long offset, long length) {
        return List.of(Extent.of(offset, length, Extent.Kind.DATA));
    }

    @Override
    public void close() {}

    private byte[] value(long sector) throws BlockException {
        List<byte[]> values = cache.get(sector);
        if (values != null) {
            return values.getLast();
        }
        byte[] value = new byte[SECTOR_BYTES];
        child.read(sector * SECTOR_BYTES, ByteBuffer.wrap(value));
        return value;
    }

    private void writeBack(boolean all) throws BlockException {
        if (all) {
            for (Map.Entry<Long, List<byte[]>> sector : cache.entrySet()) {
                store(sector.getKey(), sector.getValue().getLast());
            }
            cache.clear();
            versions = 0;
        }
        child.flush();
    }

    private void store(long sector, byte[] value) throws BlockException {
        child.write(sector * SECTOR_BYTES, ByteBuffer.wrap(value), WriteFlag.NONE);
    }

    private void forget(@Nullable List<byte[]> values) {
        versions -= values == null ? 0 : values.size();
    }

    private void checkAlive() throws BlockException {
        if (crashed) {
            throw new BlockException(Kind.GONE, description() + ": injected fault: power cut");
        }
    }
}
