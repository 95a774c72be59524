package dev.lockstep.block.drive;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.random.RandomGenerator;

/// A drive in memory with a volatile cache. Its [SimulatedFile]s share its faults and its free space. Thread-safe.
public final class SimulatedDrive {
    /// The drive's condition.
    public enum Fault {
        NONE,
        /// Holes cannot be filled. Allocated sectors can be overwritten.
        FULL,
        /// As on a full copy-on-write file system, a sparse file cannot be overwritten either.
        FULL_COPY_ON_WRITE,
        FAILS_WRITES,
        /// A file whose flush has failed fails every later one, until [SimulatedDrive#restart] or a power cut.
        FAILS_FLUSH,
        /// Every request fails.
        DEAD,
        /// Requests wait until another condition is set. `writeNow` waits too, as on a frozen file system.
        HUNG,
        /// `readNow` is declined. `writeNow` is stored and then declined, as by a quorum with a slow child.
        DECLINES
    }

    private final String name;
    private final AtomicLong power;
    private final List<Sectors> files = new CopyOnWriteArrayList<>();
    private final AtomicInteger inFlight = new AtomicInteger();
    private final AtomicInteger resets = new AtomicInteger();
    private volatile Fault fault = Fault.NONE;
    private volatile CountDownLatch resumed = new CountDownLatch(0);
    private volatile Duration longestHang = Duration.ofMinutes(5);
    private long freeBytes = Long.MAX_VALUE / 2;

    public SimulatedDrive(String name) {
        this(name, new AtomicLong(Long.MAX_VALUE));
    }

    /// Creates a drive that stops at a chosen request.
    ///
    /// @param power counts down with each change and flush, and these fail once it is negative. The drives
    ///     of one host share it
    public SimulatedDrive(String name, AtomicLong power) {
        this.name = name;
        this.power = power;
    }

    /// Creates a file of holes, which can grow.
    public SimulatedFile sparseFile(long size) {
        return add(new Sectors(Sectors.HOLE, size));
    }

    /// Creates a file of allocated zeroes, which grows with holes.
    public SimulatedFile preallocatedFile(long size) {
        return add(new Sectors(Sectors.ZERO, size));
    }

    /// Creates a block device of a fixed size that is filled with [SimulatedFile#STALE_BYTE] and ignores discards.
    public SimulatedFile usedDevice(long size) {
        return add(new Sectors(Sectors.STALE, size));
    }

    SimulatedFile add(Sectors sectors) {
        files.add(sectors);
        return new SimulatedFile(this, sectors, () -> true);
    }

    public String name() {
        return name;
    }

    public Fault fault() {
        return fault;
    }

    /// Changes the condition, and releases the requests that hang.
    public synchronized void set(Fault next) {
        CountDownLatch waiting = resumed;
        resumed = new CountDownLatch(next == Fault.HUNG ? 1 : 0);
        fault = next;
        waiting.countDown();
    }

    /// Sets how many more bytes can be allocated. Punching holes and truncating give space back.
    public synchronized void setFreeBytes(long bytes) {
        freeBytes = Math.min(bytes, Long.MAX_VALUE / 2);
    }

    public synchronized long freeBytes() {
        return freeBytes;
    }

    /// Makes a hung request complete by itself after this time.
    public void limitHangs(Duration longest) {
        longestHang = longest;
    }

    public int requestsInFlight() {
        return inFlight.get();
    }

    /// Makes the handles that [SimulatedFile#open] has returned fail permanently.
    public void reset() {
        resets.incrementAndGet();
    }

    /// Resets the drive, and leaves in each sector any of its versions since the last flush.
    public synchronized void cutPower(RandomGenerator random) {
        reset();
        files.forEach(file -> freeBytes += file.loseCache(random));
    }

    /// Resets the drive. A file loses its cache only if its flush has failed or the power has run out.
    public synchronized void restart(RandomGenerator random) {
        reset();
        files.stream()
                .filter(file -> file.flushHasFailed || power.get() < 0)
                .forEach(file -> freeBytes += file.loseCache(random));
    }

    int resets() {
        return resets.get();
    }

    /// Runs a request with the drive's lock, once the drive does not hang.
    void request(IoAction<BlockException> call) throws BlockException {
        inFlight.incrementAndGet();
        try {
            if (fault == Fault.HUNG) {
                boolean _ = resumed.await(longestHang.toNanos(), TimeUnit.NANOSECONDS);
            }
            synchronized (this) {
                failIf(fault == Fault.DEAD);
                call.run();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(Kind.IO, "a request to " + name + " was interrupted", e);
        } finally {
            inFlight.decrementAndGet();
        }
    }

    void usePower() throws BlockException {
        failIf(power.decrementAndGet() < 0);
    }

    void failIf(boolean fails) throws BlockException {
        if (fails) {
            throw new BlockException(Kind.IO, name + " has failed");
        }
    }

    /// Takes free space, or returns it if `bytes` is negative.
    synchronized void allocate(long bytes, boolean copiesOnWrite) throws BlockException {
        if (fault == Fault.FULL_COPY_ON_WRITE
                ? bytes > 0 || copiesOnWrite
                : bytes > 0 && (fault == Fault.FULL || bytes > freeBytes)) {
            throw new BlockException(Kind.NO_SPACE, name + " is full");
        }
        freeBytes -= bytes;
    }
}
