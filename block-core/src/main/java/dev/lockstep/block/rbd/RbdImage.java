package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.clientlib.LibraryDisk;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// An open RBD image.
final class RbdImage implements LibraryDisk {
    private static final Logger LOG = LoggerFactory.getLogger(RbdImage.class);

    private static final int EPERM = 1;
    private static final int EACCES = 13;
    private static final int EXTENTS_MAX = 1024;

    /// The initial size of an encrypted image: enough for the largest LUKS header.
    private static final long ENCRYPTED_BYTES_MIN = 64 << 20;

    /// `RBD_WRITE_ZEROES_FLAG_THICK_PROVISION`: the zeroes stay allocated.
    private static final int ZERO_THICK = 1;

    private static final long FEATURE_STRIPING = 1 << 1;
    private static final long FEATURE_FAST_DIFF = 1 << 4;
    private static final long FLAG_OBJECT_MAP_INVALID = 1;
    private static final long FLAG_FAST_DIFF_INVALID = 2;

    // rbd_image_info_t
    private static final int INFO_BYTES = 256;
    private static final int INFO_OBJECT_BYTES = 8;

    // rbd_mirror_image_info_t, which begins with an allocated string
    private static final int MIRROR_INFO_BYTES = 16;
    private static final int MIRROR_INFO_STATE = 8;
    private static final int MIRROR_DISABLED = 2;

    private static final int ID_BYTES = 256;

    private final RbdPlace place;
    private final Cluster cluster;
    private final Librbd api;
    private final @Nullable Encryption encryption;
    private final boolean created;

    /// A `rbd_image_t`.
    private final long image;

    /// The size of the encryption header, in bytes. Set once, while the image is opened.
    private volatile long headerBytes;

    private RbdImage(RbdPlace place, Cluster cluster, @Nullable Encryption encryption, boolean created, long image) {
        this.place = place;
        this.encryption = encryption;
        this.cluster = cluster;
        this.api = cluster.api();
        this.created = created;
        this.image = image;
    }

    /// Opens an image. Blocks.
    ///
    /// @param encryption null if librbd does not encrypt the image
    /// @param create whether to create an empty image, which must not exist
    /// @param unshared whether to fail if another client has the image open
    static RbdImage open(
            RbdPlace place, @Nullable Encryption encryption, boolean readOnly, boolean create, boolean unshared)
            throws BlockException {
        Cluster cluster = Cluster.connect(place);
        boolean done = false;
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment made = arena.allocate(Long.BYTES, Long.BYTES);
            long name = Libc.text(arena, place.image());
            long pool = cluster.pool();
            if (create) {
                // Order 0 selects the configured object size.
                long _ = Cluster.checked(
                        place,
                        "cannot create the image",
                        cluster.api()
                                .call(
                                        "rbd_create",
                                        pool,
                                        name,
                                        encryption == null ? 0 : ENCRYPTED_BYTES_MIN,
                                        made.address()));
            }
            long snapshot = place.snapshot().isEmpty() ? 0 : Libc.text(arena, place.snapshot());
            // Readers use rbd_open too: its watch keeps the image from being removed under them.
            long result = cluster.api().call("rbd_open", pool, name, made.address(), snapshot);
            if (readOnly && (result == -EPERM || result == -EACCES)) {
                result = cluster.api().call("rbd_open_read_only", pool, name, made.address(), snapshot);
                if (result >= 0) {
                    LOG.warn(
                            "{}: this Ceph user may not watch the image, so nothing prevents its removal while it is"
                                    + " read; grant 'profile rbd' to protect it",
                            place.text());
                }
            }
            long _ = Cluster.checked(place, "cannot open the image", result);
            done = true;
            RbdImage opened = new RbdImage(place, cluster, encryption, create, Librbd.valueAt(made));
            if (!readOnly && opened.isShared()) {
                if (unshared) {
                    long _ = opened.close(false);
                    throw LibraryDevice.inUse(place.text());
                }
                LibraryDevice.warnOfSharing(place.text());
            }
            opened.unlock();
            return opened;
        } finally {
            if (!done) {
                cluster.close();
            }
        }
    }

    /// Returns whether another client watches the image. That proves nothing for a mirrored image, which `rbd-mirror`
    /// watches.
    private boolean isShared() throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment watchers = arena.allocate(Long.BYTES, Long.BYTES);
            // A list without space fails, and returns the number of watchers.
            long _ = api.call("rbd_watchers_list", image, 0, watchers.address());
            MemorySegment mirror = arena.allocate(MIRROR_INFO_BYTES, Long.BYTES);
            if (Librbd.valueAt(watchers) <= 1
                    || api.call("rbd_mirror_image_get_info", image, mirror.address(), MIRROR_INFO_BYTES) < 0) {
                return false;
            }
            int _ = Libc.call("free", Librbd.valueAt(mirror));
            return mirror.get(ValueLayout.JAVA_INT, MIRROR_INFO_STATE) == MIRROR_DISABLED;
        }
    }

    /// Formats a new encrypted image and loads the key. Closes the image on failure.
    private void unlock() throws BlockException {
        if (encryption == null) {
            return;
        }
        boolean done = false;
        try {
            long rawBytes = Cluster.checked(place, "cannot query the image size", length());
            if (created) {
                // librbd loads the key of an image that is not a clone when it formats it.
                long _ = Cluster.checked(place, "cannot encrypt the image", encryption.writeHeader(api, image));
            } else {
                long _ = Cluster.checked(
                        place,
                        "cannot unlock the image; check the password and 'encrypt.format'",
                        encryption.load(api, image));
            }
            headerBytes = rawBytes - Cluster.checked(place, "cannot query the image size", length());
            if (created) {
                long _ = Cluster.checked(place, "cannot resize the image", resize(0));
            }
            done = true;
        } finally {
            if (!done) {
                long _ = close(created);
            }
        }
    }

    @Override
    public boolean encrypts() {
        return encryption != null;
    }

    @Override
    public String description() {
        return place.text();
    }

    @Override
    public long read(long token, long offset, long address, long length) {
        return api.begin(token, done -> api.read.call(image, offset, length, address, done));
    }

    @Override
    public long write(long token, long offset, long address, long length) {
        return api.begin(token, done -> api.write.call(image, offset, length, address, done));
    }

    @Override
    public long zero(long token, long offset, long length) {
        return api.begin(token, done -> api.zero.call(image, offset, length, done, ZERO_THICK, 0));
    }

    @Override
    public long unmap(long token, long offset, long length) {
        return api.begin(token, done -> api.zero.call(image, offset, length, done, 0, 0));
    }

    @Override
    public long discard(long token, long offset, long length) {
        return api.begin(token, done -> api.discard.call(image, offset, length, done));
    }

    @Override
    public long flush(long token) {
        return api.begin(token, done -> api.flush.call(image, done));
    }

    @Override
    public long length() throws BlockException {
        return query("rbd_get_size");
    }

    /// Calls a getter that has one output parameter. Returns its value or a negated error number.
    private long query(String function) throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment place = arena.allocate(Long.BYTES, Long.BYTES);
            long result = api.call(function, image, place.address());
            return result < 0 ? result : Librbd.valueAt(place);
        }
    }

    @Override
    public long allocatedBytes() throws BlockException {
        long length = length();
        if (length <= 0 || !hasUsableObjectMap()) {
            return length == 0 ? 0 : -1;
        }
        long bytes = 0;
        for (Extent extent : extents(0, length, Integer.MAX_VALUE)) {
            bytes += extent.kind() == Extent.Kind.DATA ? extent.length() : 0;
        }
        return bytes;
    }

    /// Whether `rbd_resize` counts the encryption header depends on the version of librbd. The
    /// larger size is tried first, because it cannot cut data off.
    @Override
    public long resize(long bytes) throws BlockException {
        long result = api.call("rbd_resize", image, bytes + headerBytes);
        return result >= 0 && headerBytes > 0 && length() > bytes ? api.call("rbd_resize", image, bytes) : result;
    }

    /// Returns whether the image has a valid object map and is not encrypted, cloned or striped.
    /// Otherwise listing objects would query the cluster for each one, or return wrong offsets.
    private boolean hasUsableObjectMap() throws BlockException {
        long features = query("rbd_get_features");
        long flags = query("rbd_get_flags");
        return encryption == null
                && features >= 0
                && flags >= 0
                && (features & (FEATURE_FAST_DIFF | FEATURE_STRIPING)) == FEATURE_FAST_DIFF
                && (flags & (FLAG_OBJECT_MAP_INVALID | FLAG_FAST_DIFF_INVALID)) == 0
                && query("rbd_get_overlap") == 0;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return extents(offset, length, ExtentLimit.of(EXTENTS_MAX));
    }

    private List<Extent> extents(long offset, long length, int dataExtentsMax) throws BlockException {
        if (!hasUsableObjectMap()) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }
        long objectBytes;
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment info = arena.allocate(INFO_BYTES, Long.BYTES);
            long _ = Cluster.checked(
                    place, "cannot query the object size", api.call("rbd_stat", image, info.address(), INFO_BYTES));
            objectBytes = Librbd.valueAt(info.asSlice(INFO_OBJECT_BYTES));
        }
        // Before 2022, librbd returned wrong offsets unless the range began at an object boundary.
        long first = offset - offset % objectBytes;
        List<Extent> data = new ArrayList<>();
        long result = api.listData(image, first, offset + length - first, data, dataExtentsMax);
        if (result == Librbd.LISTING_FULL) {
            return withHoles(
                    data, offset, Math.min(offset + length, data.getLast().end()));
        }
        long _ = Cluster.checked(place, "cannot query which objects exist", result);
        return withHoles(data, offset, offset + length);
    }

    /// Clips data extents to a range and fills the gaps with holes.
    static List<Extent> withHoles(List<Extent> data, long offset, long end) {
        List<Extent> all = new ArrayList<>();
        long at = offset;
        for (Extent extent : data) {
            long from = Math.max(extent.offset(), at);
            long to = Math.min(extent.end(), end);
            if (from >= to) {
                continue;
            }
            if (from > at) {
                all.add(Extent.of(at, from - at, Extent.Kind.HOLE));
            }
            all.add(Extent.of(from, to - from, Extent.Kind.DATA));
            at = to;
        }
        if (at < end) {
            all.add(Extent.of(at, end - at, Extent.Kind.HOLE));
        }
        return all;
    }

    @Override
    public String id() throws BlockException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment id = arena.allocate(ID_BYTES);
            long _ = Cluster.checked(
                    place, "cannot query the image ID", api.call("rbd_get_id", image, id.address(), ID_BYTES));
            return id.getString(0);
        }
    }

    @Override
    public boolean isNew() {
        return created;
    }

    @Override
    public long close(boolean delete) throws BlockException {
        long closed = api.call("rbd_close", image);
        try (Arena arena = Arena.ofConfined()) {
            long name = Libc.text(arena, place.image());
            return delete ? api.call("rbd_remove", cluster.pool(), name) : closed;
        } finally {
            cluster.close();
        }
    }
}
