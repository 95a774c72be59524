package dev.lockstep.block.crash;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// An in-memory file that records every change and sync with its start and end time.
///
/// Times are ticks of a logical clock that is shared with the guest's history.
public final class RecordingDevice implements BlockDevice, Resizable {
    /// The maximum file length in bytes. It is small because each crash state copies the whole file.
    private static final long LENGTH_MAX = 12 << 20;

    /// A change that a power failure may undo: new contents of whole sectors, or a new length.
    ///
    /// @param began when the change took effect
    /// @param ended when the change completed; a sync that started later covers it
    /// @param sector the first sector
    /// @param values the sectors' contents; empty for a resize
    /// @param size the new length, or -1
    @SuppressWarnings("ArrayRecordComponent") // Changes are not compared.
    record Change(long began, long ended, int sector, byte[] values, long size) {}

    /// A completed sync.
    record Sync(long began, long ended) {}

    /// The history of a file that started with the contents `initial`.
    ///
    /// @param changes in the order in which they took effect
    /// @param syncs in order of completion
    @SuppressWarnings("ArrayRecordComponent") // Recordings are not compared.
    record Recording(byte[] initial, List<Change> changes, List<Sync> syncs) {}

    private final AtomicLong clock;
    private final AtomicInteger hurried = new AtomicInteger();
    private final byte[] initial;

    /// Guards: everything below, and the order of the changes.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Change> changes = new ArrayList<>();
    private final List<Sync> syncs = new ArrayList<>();

    /// The contents: at least `size` bytes, padded with zeroes to whole sectors.
    private byte[] bytes;

    private long size;

    /// Creates a file whose initial `contents` are durable.
    public RecordingDevice(byte[] contents) {
        this(contents, new AtomicLong());
    }

    private RecordingDevice(byte[] contents, AtomicLong clock) {
        this.clock = clock;
        initial = contents.clone();
        bytes = Arrays.copyOf(contents, roundedUp(contents.length));
        size = contents.length;
    }

    /// Creates another file that shares this file's clock.
    public RecordingDevice beside(byte[] contents) {
        return new RecordingDevice(contents, clock);
    }

    /// Advances the logical clock and returns the time.
    public long tick() {
        return clock.incrementAndGet();
    }

    /// Returns the history recorded so far.
    Recording recording() {
        lock.lock();
        try {
            List<Change> ordered = new ArrayList<>(changes);
            ordered.sort(Comparator.comparingLong(Change::began));
            List<Sync> completed = new ArrayList<>(syncs);
            completed.sort(Comparator.comparingLong(Sync::ended));
            return new Recording(initial, ordered, completed);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the current contents.
    public byte[] contents() {
        lock.lock();
        try {
            return Arrays.copyOf(bytes, (int) size);
        } finally {
            lock.unlock();
        }
    }

    @Override
    public String description() {
        return "recorded file";
    }

    @Override
    public long size() {
        lock.lock();
        try {
            return size;
        } finally {
            lock.unlock();
        }
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(false, Support.EMULATED, Support.NATIVE, Support.NATIVE, 1, false, SECTOR_BYTES, true);
    }

    @Override
    public void read(long offset, ByteBuffer target) {
        lock.lock();
        try {
            target.put(bytes, (int) offset, target.remaining());
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
        byte[] values = new byte[source.remaining()];
        source.get(values);
        change(offset, values);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) {
        change(offset, new byte[(int) length]);
    }

    @Override
    public void discard(long offset, long length) {
        change(offset, new byte[(int) length]);
    }

    /// Pause so that other requests can interleave.
    @Override
    public void flush() {
        long began = tick();
        yieldThread();
        yieldThread();
        lock.lock();
        try {
            syncs.add(new Sync(began, tick()));
        } finally {
            lock.unlock();
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) {
        return List.of(Extent.of(offset, length, Extent.Kind.DATA));
    }

    /// Declines every third call, like a file on a page cache miss.
    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        if (hurried.incrementAndGet() % 3 == 0) {
            return false;
        }
        read(offset, target);
        return true;
    }

    /// Declines every third call to exercise the slow path.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        if (hurried.incrementAndGet() % 3 == 0) {
            return false;
        }
        write(offset, source, WriteFlag.NONE);
        return true;
    }

    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public void resize(long length) throws BlockException {
        long cut = size() - length;
        if (cut > 0) {
            change(length, new byte[(int) cut]);
        }
        setLength(length, true);
    }

    @Override
    public void grow(long length) throws BlockException {
        setLength(length, false);
    }

    private void setLength(long length, boolean shorter) throws BlockException {
        if (length > LENGTH_MAX) {
            throw new BlockException(Kind.NO_SPACE, "%s: %d bytes are too many".formatted(description(), length));
        }
        Change change;
        lock.lock();
        try {
            if (length == size || (length < size && !shorter)) {
                return;
            }
            bytes = Arrays.copyOf(bytes, Math.max(bytes.length, roundedUp((int) length)));
            size = length;
            change = new Change(tick(), 0, 0, new byte[0], length);
        } finally {
            lock.unlock();
        }
        remember(change);
    }

    @Override
    public void close() {}

    private void change(long offset, byte[] values) {
        int first = (int) (offset / SECTOR_BYTES);
        int end = roundedUp((int) offset + values.length);
        Change change;
        lock.lock();
        try {
            System.arraycopy(values, 0, bytes, (int) offset, values.length);
            byte[] sectors = Arrays.copyOfRange(bytes, first * SECTOR_BYTES, end);
            change = new Change(tick(), 0, first, sectors, -1);
        } finally {
            lock.unlock();
        }
        remember(change);
    }

    /// Records a change, letting other threads run between its effect and its completion.
    private void remember(Change change) {
        yieldThread();
        lock.lock();
        try {
            changes.add(new Change(change.began, tick(), change.sector, change.values, change.size));
        } finally {
            lock.unlock();
        }
    }

    @SuppressWarnings("ThreadPriorityCheck") // It makes the histories richer; nothing relies on it.
    private static void yieldThread() {
        Thread.yield();
    }

    static int roundedUp(int length) {
        return Math.ceilDiv(length, SECTOR_BYTES) * SECTOR_BYTES;
    }
}
