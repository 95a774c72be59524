package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// A drive with a volatile cache, which holds one child and its state file. Thread-safe.
///
/// The data is in memory. The real files only give the child its identity and the state its lock.
final class SimulatedDrive implements ChildSource, Abortable {
    enum Fault {
        NONE,
        /// The image cannot be written, but the state file, which is allocated, can.
        FULL,
        /// Every request fails.
        DEAD,
        /// Requests complete late.
        HUNG
    }

    final Path path;
    final Contents image;
    final AtomicInteger hungRequests = new AtomicInteger();
    final AtomicLong reconnections = new AtomicLong();
    volatile Fault fault = Fault.NONE;

    private final Contents state = new Contents(1 << 20);
    private final AtomicLong requestsLeft;
    private final Duration longestHang;
    private final ReentrantLock lock = new ReentrantLock();
    private final AtomicInteger resets = new AtomicInteger();
    private volatile CountDownLatch resumed = new CountDownLatch(0);

    /// A file.
    static final class Contents {
        volatile MemoryDevice cached;

        /// The versions that each sector has had since the last flush, before its present one.
        private final Map<Long, List<ByteBuffer>> earlier = new TreeMap<>();

        Contents(long size) {
            cached = new MemoryDevice(size);
        }

        private void write(long offset, ByteBuffer source) throws BlockException {
            for (long at = offset / SECTOR_BYTES * SECTOR_BYTES; at < offset + source.remaining(); at += SECTOR_BYTES) {
                ByteBuffer old = ByteBuffer.allocate(SECTOR_BYTES);
                cached.read(at, old);
                earlier.computeIfAbsent(at, _ -> new ArrayList<>()).add(old.flip());
            }
            cached.write(offset, source, WriteFlag.NONE);
        }

        private void loseCache(Random random) throws BlockException {
            for (var sector : earlier.entrySet()) {
                int version = random.nextInt(sector.getValue().size() + 1);
                if (version < sector.getValue().size()) {
                    cached.write(sector.getKey(), sector.getValue().get(version), WriteFlag.NONE);
                }
            }
            earlier.clear();
        }
    }

    /// @param requestsLeft how many requests all drives accept before the process counts as killed
    SimulatedDrive(Path path, long size, AtomicLong requestsLeft, Duration longestHang) throws IOException {
        this.path = Files.createFile(path).toRealPath();
        this.requestsLeft = requestsLeft;
        this.longestHang = longestHang;
        image = new Contents(size);
        Files.setLastModifiedTime(path, FileTime.fromMillis(0));
    }

    void set(Fault next) {
        CountDownLatch waiting = resumed;
        resumed = new CountDownLatch(next == Fault.HUNG ? 1 : 0);
        fault = next;
        waiting.countDown();
    }

    /// Makes the open files fail permanently.
    void reset() {
        resets.incrementAndGet();
    }

    /// Resets the drive, and leaves any version since the last flush in each sector.
    void cutPower(Random random) throws BlockException {
        lock.lock();
        try {
            reset();
            image.loseCache(random);
            state.loseCache(random);
        } finally {
            lock.unlock();
        }
    }

    /// Puts in an empty drive.
    void exchange() throws IOException {
        for (Contents file : List.of(image, state)) {
            file.earlier.clear();
            file.cached = new MemoryDevice(file.cached.size());
        }
        Path fresh = Files.setLastModifiedTime(Files.createFile(path.resolveSibling("new")), FileTime.fromMillis(0));
        Files.move(fresh, path, StandardCopyOption.REPLACE_EXISTING);
        Files.deleteIfExists(Path.of(path + StateCopy.SUFFIX));
    }

    /// Opens a quorum whose upkeep the test runs itself.
    static QuorumDevice quorum(QuorumSettings settings, List<SimulatedDrive> drives) throws BlockException {
        return new QuorumDevice("q", settings, List.copyOf(drives), _ -> {}, (file, real) -> {
            real.close();
            SimulatedDrive drive = drives.stream()
                    .filter(it -> file.toString().equals(it.path + StateCopy.SUFFIX))
                    .findFirst()
                    .orElseThrow();
            return drive.new Handle(drive.state);
        });
    }

    @Override
    public String name() {
        return path.getFileName().toString();
    }

    @Override
    public Path file() {
        return path;
    }

    @Override
    public QuorumChild open() throws BlockException {
        Handle handle = new Handle(image);
        handle.request(() -> {});
        return new QuorumChild(name(), new Gate(handle));
    }

    @Override
    public boolean close() {
        return true;
    }

    @Override
    public Abortable remote() {
        return this;
    }

    @Override
    public void abort(BlockException cause) {
        reset();
    }

    @Override
    public long reconnections() {
        return reconnections.get();
    }

    /// An open file.
    private final class Handle implements BlockDevice {
        private final Contents file;
        private final int openedAt = resets.get();

        Handle(Contents file) {
            this.file = file;
        }

        private void request(AbandonableCalls.Call call) throws BlockException {
            hungRequests.incrementAndGet();
            try {
                boolean _ = resumed.await(longestHang.toNanos(), TimeUnit.NANOSECONDS);
            } catch (InterruptedException e) {
                throw new AssertionError(e);
            }
            lock.lock();
            try {
                if (fault == Fault.DEAD || openedAt != resets.get() || requestsLeft.decrementAndGet() < 0) {
                    throw new BlockException(Kind.IO, name() + " has failed");
                }
                call.run();
            } finally {
                lock.unlock();
                hungRequests.decrementAndGet();
            }
        }

        @Override
        public long size() {
            return file.cached.size();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            request(() -> file.cached.read(offset, target));
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            if (fault != Fault.HUNG) {
                read(offset, target);
            }
            return !target.hasRemaining();
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            request(() -> {
                if (file.equals(image) && fault == Fault.FULL) {
                    throw new BlockException(Kind.NO_SPACE, name() + " is full");
                }
                file.write(offset, source);
            });
        }

        /// Hangs as a write to a frozen file system does.
        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            write(offset, source, WriteFlag.NONE);
            return true;
        }

        @Override
        public void flush() throws BlockException {
            request(file.earlier::clear);
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            request(() -> {});
            return file.cached.extents(offset, length);
        }
    }
}
