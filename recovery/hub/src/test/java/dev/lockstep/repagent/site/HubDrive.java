package dev.lockstep.repagent.site;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.random.RandomGenerator;

/// The drive below the hub's directory. The files are real. Each has a twin on a [SimulatedDrive], which decides
/// whether a request fails, how much space it takes, and what a power cut leaves. Thread-safe.
///
/// Creations and deletions are durable at once. Reads that do not use a block device, such as those of sealed
/// segments, never fail.
public final class HubDrive {
    private record Sector(Path file, long offset) {
        boolean isIn(Path path, long start, long length) {
            return file.equals(path) && start < offset + Units.SECTOR_BYTES && offset < start + length;
        }
    }

    private interface Request {
        void run() throws BlockException;
    }

    private final Path root;
    private final AtomicLong power = new AtomicLong();
    private final Map<Path, SimulatedFile> twins = new TreeMap<>();
    private final List<OpenFile> open = new ArrayList<>();
    private final Set<Sector> badSectors = new HashSet<>();
    private SimulatedDrive drive = new SimulatedDrive("no drive");
    private long totalBytes = 1L << 30;

    HubDrive(Path root) {
        this.root = root;
    }

    /// Sets the drive's condition, which must not be `HUNG`. The next start of the hub resets it.
    public synchronized void set(Fault fault) {
        drive.set(fault);
    }

    /// Resizes the file system so that this much is free now.
    public synchronized void setFreeBytes(long bytes) {
        totalBytes += bytes - drive.freeBytes();
        drive.setFreeBytes(bytes);
    }

    /// Takes space as another program does, or returns it if the number is negative.
    public synchronized void occupy(long bytes) {
        drive.setFreeBytes(drive.freeBytes() - bytes);
    }

    public synchronized long freeBytes() {
        return drive.fault() == Fault.FULL ? 0 : Math.max(0, drive.freeBytes());
    }

    /// Makes all changes fail after this many, until the next start of the hub.
    public void stopAfter(long changes) {
        power.set(changes);
    }

    /// Makes a sector of a file such as `vm1/V1.raw` unreadable until it is overwritten.
    public synchronized void spoil(String file, long offset) {
        badSectors.add(new Sector(root.resolve(file), offset & -Units.SECTOR_BYTES));
    }

    /// Inverts a byte of a file silently.
    public synchronized void rot(String file, long offset) throws IOException {
        SimulatedFile twin = twins.get(root.resolve(file));
        byte[] inverted = {(byte) ~twin.peek(offset, 1)[0]};
        twin.rot(offset, ByteBuffer.wrap(inverted));
        overwrite(root.resolve(file), offset, inverted);
    }

    /// Creates the twins of the files that the directory holds now.
    synchronized void mount() throws IOException {
        power.set(Long.MAX_VALUE);
        drive = new SimulatedDrive("the hub's drive", power);
        twins.clear();
        long unlimited = drive.freeBytes();
        for (Path path : DirectoryCopy.files(root)) {
            try (BlockDevice file = FileDevice.open(FileOptions.of(path))) {
                SimulatedFile twin = drive.sparseFile(file.size());
                for (long at = 0; at < file.size(); ) {
                    Extent extent = file.extents(at, file.size() - at).getFirst();
                    if (extent.kind() != Extent.Kind.HOLE) {
                        twin.write(
                                at,
                                ByteBuffer.wrap(DiskModel.read(file, at, (int) extent.length())),
                                WriteFlag.DURABLE);
                    }
                    at = extent.end();
                }
                twins.put(path, twin);
            }
        }
        drive.setFreeBytes(totalBytes - (unlimited - drive.freeBytes()));
    }

    /// Closes the files that are still open. A file loses its cache in a power cut, or if its flush has failed.
    synchronized void unmount(boolean cutsPower, RandomGenerator random) throws IOException {
        drive.set(Fault.DEAD);
        for (OpenFile file : List.copyOf(open)) {
            file.close();
        }
        Map<Path, byte[]> cached = new HashMap<>();
        twins.forEach((path, twin) -> cached.put(path, twin.peek(0, (int) twin.size())));
        power.set(cutsPower ? -1 : 0);
        drive.restart(random);
        for (var twin : twins.entrySet()) {
            byte[] left = twin.getValue().peek(0, (int) twin.getValue().size());
            if (!Arrays.equals(left, cached.get(twin.getKey()))) {
                overwrite(twin.getKey(), 0, left);
            }
        }
    }

    private static void overwrite(Path path, long offset, byte[] bytes) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(path.toFile(), "rw")) {
            file.seek(offset);
            file.write(bytes);
        }
    }

    /// Precedes the replacement of a small file, or a deletion if `writtenBytes` is 0.
    synchronized void access(Path path, long writtenBytes) throws BlockException {
        if (power.decrementAndGet() < 0 || drive.fault() == Fault.DEAD || drive.fault() == Fault.FAILS_WRITES) {
            throw new BlockException(Kind.IO, path + ": Input/output error");
        } else if (writtenBytes > freeBytes()) {
            throw new BlockException(Kind.NO_SPACE, path + ": No space left on device");
        } else if (writtenBytes == 0 && twins.containsKey(path)) {
            badSectors.removeIf(sector -> sector.file.equals(path));
            releaseIfUnused(twins.remove(path));
        }
    }

    private void releaseIfUnused(SimulatedFile twin) {
        if (!twins.containsValue(twin) && open.stream().noneMatch(file -> file.twin == twin)) {
            drive.setFreeBytes(drive.freeBytes() + twin.allocatedBytes());
            twin.erase();
        }
    }

    synchronized BlockDevice open(Path path, BlockDevice file) {
        open.add(new OpenFile(path, file, twins.computeIfAbsent(path, _ -> drive.sparseFile(file.size()))));
        return open.getLast();
    }

    synchronized File space() {
        long total = totalBytes;
        return new File(root.toString()) {
            @Override
            public long getUsableSpace() {
                return freeBytes();
            }

            @Override
            public long getTotalSpace() {
                return total;
            }
        };
    }

    private final class OpenFile implements BlockDevice, Resizable {
        private final Path path;
        private final Gate real;
        private final SimulatedFile twin;

        OpenFile(Path path, BlockDevice real, SimulatedFile twin) {
            this.path = path;
            this.real = new Gate(real);
            this.twin = twin;
        }

        private void locked(Request request) throws BlockException {
            synchronized (HubDrive.this) {
                request.run();
            }
        }

        @Override
        public String description() {
            return real.description();
        }

        @Override
        public long size() {
            return real.size();
        }

        @Override
        public Capabilities capabilities() {
            return twin.capabilities();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            locked(() -> {
                if (twin.drive().fault() == Fault.DEAD
                        || badSectors.stream().anyMatch(sector -> sector.isIn(path, offset, target.remaining()))) {
                    throw BlockException.at(Kind.IO, this, "read", offset, target.remaining(), "Input/output error");
                }
                real.read(offset, target);
            });
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            change(offset, source.remaining(), () -> {
                twin.write(offset, source.duplicate(), flags);
                real.write(offset, source, WriteFlag.NONE);
            });
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            change(offset, length, () -> {
                twin.zero(offset, length, flags);
                real.zero(offset, length, flags);
            });
        }

        private void change(long offset, long length, Request request) throws BlockException {
            locked(() -> {
                if (badSectors.contains(new Sector(path, offset & -Units.SECTOR_BYTES))
                        && offset % Units.SECTOR_BYTES != 0) {
                    // The kernel reads a sector to change part of it.
                    throw BlockException.at(Kind.IO, this, "write", offset, length, "Input/output error");
                }
                try {
                    request.run();
                    badSectors.removeIf(sector -> sector.isIn(path, offset, length));
                } catch (BlockException e) {
                    // A failed request may have stored its beginning.
                    if (open.contains(this)) {
                        real.write(offset, ByteBuffer.wrap(twin.peek(offset, (int) length)), WriteFlag.NONE);
                    }
                    throw e;
                }
            });
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            zero(offset, length, WriteFlag.UNMAP);
        }

        @Override
        public void flush() throws BlockException {
            locked(twin::flush);
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            return real.extents(offset, length);
        }

        @Override
        public long remeasure() {
            return size();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            locked(() -> {
                twin.resize(bytes);
                real.resize(bytes);
            });
        }

        @Override
        public void grow(long bytes) throws BlockException {
            locked(() -> {
                twin.grow(bytes);
                real.grow(bytes);
            });
        }

        @Override
        public void close() throws BlockException {
            locked(() -> {
                if (open.remove(this)) {
                    releaseIfUnused(twin);
                    real.device().close();
                }
            });
        }
    }
}
