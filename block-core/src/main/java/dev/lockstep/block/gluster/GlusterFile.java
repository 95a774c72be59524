package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.clientlib.LibraryDisk;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;

/// An open file of a volume.
final class GlusterFile implements LibraryDisk {
    private static final int O_RDWR = 2;
    private static final int O_EXCL = 0200;
    private static final int EEXIST = 17;
    private static final int MODE_OF_NEW = 0600;

    // whence
    private static final int SEEK_END = 2;
    private static final int SEEK_DATA = 3;
    private static final int SEEK_HOLE = 4;

    private static final int ENXIO = 6;
    private static final int STAT_BYTES = 256;

    /// Of a `struct stat`, on x86_64 and aarch64.
    private static final int STAT_BLOCKS = 64;

    private static final int STAT_INODE = 8;

    private static final int STAT_BLOCK_BYTES = 512;
    private static final int EXTENTS_MAX = 1024;

    private final String description;
    private final GlusterVolume volume;
    private final Gfapi api;

    private final String path;
    private final boolean fresh;

    /// A `glfs_fd_t *`.
    private final long file;

    private GlusterFile(String description, GlusterVolume volume, String path, boolean fresh, long file) {
        this.description = description;
        this.volume = volume;
        this.api = volume.api;
        this.path = path;
        this.fresh = fresh;
        this.file = file;
    }

    /// Opens a file, which blocks.
    ///
    /// @param create whether one is made if there is none
    static GlusterFile open(String description, GlusterVolume.Key key, String path, boolean readOnly, boolean create)
            throws BlockException {
        GlusterVolume volume = GlusterVolume.connect(key);
        long file = -EEXIST;
        boolean fresh;
        try (Arena arena = Arena.ofConfined()) {
            long name = Libc.text(arena, path);
            if (create) {
                int flags = O_RDWR | O_EXCL;
                file = volume.api.creat.call(volume.address, name, flags, MODE_OF_NEW);
            }
            fresh = file >= 0;
            if (file == -EEXIST) {
                file = volume.api.open.call(volume.address, name, readOnly ? 0 : O_RDWR);
            }
        }
        if (file < 0) {
            volume.release();
            HostError error = new HostError((int) -file);
            throw new BlockException(error.kind(), "cannot open %s: %s".formatted(description, error.text()));
        }
        return new GlusterFile(description, volume, path, fresh, file);
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public long read(long token, long offset, long address, long length) {
        return api.pread.call(file, address, length, offset, 0, api.answered, token);
    }

    @Override
    public long write(long token, long offset, long address, long length) {
        return api.pwrite.call(file, address, length, offset, 0, api.answered, token);
    }

    @Override
    public long zero(long token, long offset, long length) {
        return api.zerofill.call(file, offset, length, api.answered, token);
    }

    @Override
    public long unmap(long token, long offset, long length) {
        return api.discard.call(file, offset, length, api.answered, token);
    }

    @Override
    public long flush(long token) {
        return api.fsync.call(file, api.answered, token);
    }

    @Override
    public long length() {
        return api.lseek.call(file, 0, SEEK_END);
    }

    @Override
    public long allocatedBytes() {
        long blocks = stat(STAT_BLOCKS);
        return blocks < 0 ? -1 : blocks * STAT_BLOCK_BYTES;
    }

    /// A field of its `struct stat`, or -1 if that cannot be told.
    private long stat(int field) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment stat = arena.allocate(STAT_BYTES, Long.BYTES);
            return api.fstat.call(file, stat.address()) < 0
                    ? -1
                    : stat.asByteBuffer().order(ByteOrder.nativeOrder()).getLong(field);
        }
    }

    /// The volume makes the number from the file's random identity.
    @Override
    public String id() {
        return Long.toHexString(stat(STAT_INODE));
    }

    @Override
    public long resize(long bytes) {
        return api.ftruncate.call(file, bytes, 0, 0);
    }

    /// Where the volume cannot tell, all is data.
    @Override
    public List<Extent> extents(long offset, long length) {
        List<Extent> extents = new ArrayList<>();
        long end = offset + length;
        for (long at = offset; at < end && extents.size() < EXTENTS_MAX; ) {
            long data = api.lseek.call(file, at, SEEK_DATA);
            if (data == -ENXIO) {
                extents.add(Extent.of(at, end - at, Extent.Kind.HOLE));
                break;
            }
            boolean hole = data > at;
            long next = hole ? data : api.lseek.call(file, at, SEEK_HOLE);
            long until = next > at ? Math.min(next, end) : end;
            extents.add(Extent.of(at, until - at, hole ? Extent.Kind.HOLE : Extent.Kind.DATA));
            at = until;
        }
        return extents;
    }

    @Override
    public boolean isNew() {
        return fresh;
    }

    @Override
    public long close(boolean delete) {
        long _ = api.close.call(file);
        try (Arena arena = Arena.ofConfined()) {
            return delete ? api.unlink.call(volume.address, Libc.text(arena, path)) : 0;
        } finally {
            volume.release();
        }
    }
}
