package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Units;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.clientlib.LibraryDisk;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;

/// An open file on a GlusterFS volume.
final class GlusterFile implements LibraryDisk {
    private static final int O_RDWR = 2;
    private static final int O_EXCL = 0200;
    private static final int O_DIRECT = System.getProperty("os.arch").equals("aarch64") ? 0x10000 : 0x4000;
    private static final int EEXIST = 17;
    private static final int MODE_OF_NEW = 0600;

    // whence
    private static final int SEEK_DATA = 3;
    private static final int SEEK_HOLE = 4;

    private static final int ENXIO = 6;
    private static final int STAT_BYTES = 256;

    /// Offsets in `struct stat`, on x86_64 and aarch64.
    private static final int STAT_BLOCKS = 64;

    private static final int STAT_INODE = 8;
    private static final int STAT_SIZE = 48;

    private static final int STAT_BLOCK_BYTES = 512;
    private static final int EXTENTS_MAX = 1024;
    private static final int DIRECT_ALIGNMENT = 512;
    private static final int RELEASE_POLLS = 100;
    private static final int WARNING_POLLS = 10;
    private static final long RELEASE_POLL_NANOS = 20_000_000;

    private final String description;
    private final GlusterVolume volume;
    private final Gfapi api;

    private final String path;
    private final boolean created;

    /// A `glfs_fd_t *`.
    private final long file;

    private final boolean direct;

    /// Idle duplicates of `file`. `glfs_lseek` returns its result through the descriptor's
    /// position, which every read, write and seek overwrites, so each seek needs a descriptor that
    /// no other thread uses.
    private final Queue<Long> seekDescriptors = new ConcurrentLinkedQueue<>();

    /// How a file is opened.
    ///
    /// @param create whether the file is created if it does not exist
    /// @param direct whether `O_DIRECT` bypasses the caches of the client and the bricks
    /// @param unshared whether opening fails if a client has the file open
    record Mode(boolean readOnly, boolean create, boolean direct, boolean unshared) {}

    private GlusterFile(
            String description, GlusterVolume volume, String path, boolean created, boolean direct, long file) {
        this.direct = direct;
        this.description = description;
        this.volume = volume;
        this.api = volume.api;
        this.path = path;
        this.created = created;
        this.file = file;
    }

    /// Opens a file. Blocks.
    static GlusterFile open(String description, GlusterVolume.Key key, String path, Mode mode) throws BlockException {
        GlusterVolume volume = GlusterVolume.connect(key);
        long file = -EEXIST;
        boolean created;
        try (Arena arena = Arena.ofConfined()) {
            long name = Libc.text(arena, path);
            if (!mode.readOnly() && staysOpen(volume, arena, name, mode.unshared() ? RELEASE_POLLS : WARNING_POLLS)) {
                if (mode.unshared()) {
                    volume.release();
                    throw LibraryDevice.inUse(description);
                }
                LibraryDevice.warnOfSharing(description);
            }
            int cache = mode.direct() ? O_DIRECT : 0;
            if (mode.create()) {
                int flags = O_RDWR | O_EXCL | cache;
                file = volume.api.creat.call(volume.address, name, flags, MODE_OF_NEW);
            }
            created = file >= 0;
            if (file == -EEXIST) {
                file = volume.api.open.call(volume.address, name, (mode.readOnly() ? 0 : O_RDWR) | cache);
            }
        }
        if (file < 0) {
            volume.release();
            throw failure("open", description, file);
        }
        return new GlusterFile(description, volume, path, created, mode.direct(), file);
    }

    /// Returns whether a brick has an open descriptor of a file. Bricks release them asynchronously, so one that was
    /// just closed is awaited. On a dispersed volume a descriptor proves nothing: the client's own eager lock keeps
    /// a closed one open, and each query renews that lock.
    private static boolean staysOpen(GlusterVolume volume, Arena arena, long path, int polls) {
        long name = Libc.text(arena, "glusterfs.open-fd-count");
        MemorySegment count = arena.allocate(Long.BYTES);
        for (int poll = 0; poll < polls; poll++) {
            long length = volume.api.getxattr.call(volume.address, path, name, count.address(), count.byteSize());
            if (length <= 0 || count.get(ValueLayout.JAVA_BYTE, 0) == '0' || (poll == 0 && volume.isDispersed())) {
                return false;
            }
            LockSupport.parkNanos(RELEASE_POLL_NANOS);
        }
        return true;
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public long read(long token, long offset, long address, long length) {
        return api.pread.call(file, address, length, offset, 0, api.onCompletion, token);
    }

    @Override
    public long write(long token, long offset, long address, long length) {
        return api.pwrite.call(file, address, length, offset, 0, api.onCompletion, token);
    }

    @Override
    public long zero(long token, long offset, long length) {
        return api.zerofill.call(file, offset, length, api.onCompletion, token);
    }

    @Override
    public long unmap(long token, long offset, long length) {
        return api.discard.call(file, offset, length, api.onCompletion, token);
    }

    @Override
    public long flush(long token) {
        return api.fsync.call(file, api.onCompletion, token);
    }

    /// libgfapi passes a callback its error in `errno`, which the JVM may overwrite on the way into
    /// Java. The request is therefore repeated with the blocking call. It stays failed even if the
    /// repetition succeeds, because the error may have belonged to a cached write.
    @Override
    public long errorOf(Request request, long offset, long address, long length, long result) {
        long repeated = switch (request) {
            case READ -> api.blockingPread.call(file, address, length, offset);
            case WRITE -> api.blockingPwrite.call(file, address, length, offset);
            case ZERO -> api.blockingZerofill.call(file, offset, length);
            case UNMAP, DISCARD -> api.blockingDiscard.call(file, offset, length);
            case FLUSH -> api.blockingFsync.call(file);
        };
        return repeated < 0 ? repeated : result;
    }

    @Override
    public int alignment() {
        return direct ? DIRECT_ALIGNMENT : 1;
    }

    @Override
    public long length() {
        return stat(STAT_SIZE);
    }

    @Override
    public long allocatedBytes() {
        long blocks = stat(STAT_BLOCKS);
        return blocks < 0 ? -1 : blocks * STAT_BLOCK_BYTES;
    }

    /// Returns a non-negative field of the file's `struct stat`, or a negated error number.
    private long stat(int field) {
        try (Arena arena = Arena.ofConfined()) {
            ByteBuffer stat = newStat(arena);
            long result = fstat(stat);
            return result < 0 ? result : stat.getLong(field);
        }
    }

    private static ByteBuffer newStat(Arena arena) {
        return arena.allocate(STAT_BYTES, Long.BYTES).asByteBuffer().order(ByteOrder.nativeOrder());
    }

    private long fstat(ByteBuffer stat) {
        return api.fstat.call(file, MemorySegment.ofBuffer(stat).address());
    }

    /// Returns the inode number, which the volume derives from the file's random GFID.
    @Override
    public String id() throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            ByteBuffer stat = newStat(arena);
            long result = fstat(stat);
            if (result < 0) {
                throw failure("stat", description, result);
            }
            return Long.toHexString(stat.getLong(STAT_INODE));
        }
    }

    /// Snapshots and geo-replicas of a volume have the same IDs, on other bricks.
    @Override
    public String identity() throws BlockException {
        return "gluster:%s on %s".formatted(id(), volume.bricks());
    }

    private static BlockException failure(String operation, String description, long result) {
        HostError error = new HostError((int) -result);
        return new BlockException(error.kind(), "cannot %s %s: %s".formatted(operation, description, error.text()));
    }

    @Override
    public long resize(long bytes) {
        return api.ftruncate.call(file, bytes, 0, 0);
    }

    /// Reports everything as data if the volume does not support `SEEK_DATA`.
    @Override
    public List<Extent> extents(long offset, long length) {
        Long idle = seekDescriptors.poll();
        long descriptor = idle == null ? api.dup.call(file) : idle;
        if (descriptor < 0) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }
        try {
            return seekExtents(descriptor, offset, offset + length);
        } finally {
            seekDescriptors.add(descriptor);
        }
    }

    private List<Extent> seekExtents(long descriptor, long offset, long end) {
        List<Extent> extents = new ArrayList<>();
        for (long at = offset; at < end && extents.size() < ExtentLimit.of(EXTENTS_MAX); ) {
            long data = api.lseek.call(descriptor, at, SEEK_DATA);
            if (data == -ENXIO) {
                // After a rebalance a seek may reach the emptied old file. A successful seek near the end disproves
                // that, and the repetition covers a switch to the new file between the first two.
                boolean isHole = api.lseek.call(descriptor, Math.max(at, end - Units.SECTOR_BYTES), SEEK_HOLE) >= 0
                        && api.lseek.call(descriptor, at, SEEK_DATA) == -ENXIO;
                extents.add(Extent.of(at, end - at, isHole ? Extent.Kind.HOLE : Extent.Kind.DATA));
                break;
            }
            boolean hole = data > at;
            long next = hole ? data : api.lseek.call(descriptor, at, SEEK_HOLE);
            long until = next > at ? Math.min(next, end) : end;
            extents.add(Extent.of(at, until - at, hole ? Extent.Kind.HOLE : Extent.Kind.DATA));
            at = until;
        }
        return extents;
    }

    @Override
    public boolean isNew() {
        return created;
    }

    @Override
    public long close(boolean delete) {
        long closed = api.close.call(file);
        for (long descriptor : seekDescriptors) {
            long _ = api.close.call(descriptor);
        }
        try (Arena arena = Arena.ofConfined()) {
            return delete ? api.unlink.call(volume.address, Libc.text(arena, path)) : closed;
        } finally {
            volume.release();
        }
    }
}
