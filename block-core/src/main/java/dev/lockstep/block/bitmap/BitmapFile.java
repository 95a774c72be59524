package dev.lockstep.block.bitmap;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.BasicFileAttributes;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.zip.GZIPInputStream;
import java.util.zip.GZIPOutputStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Stores an image's persistent bitmaps in a side file, in the format of docs/bitmap-file.md. The file exists only
/// while there are such bitmaps.
public final class BitmapFile implements BitmapKeeper {
    /// The suffix that is appended to the image's file name.
    public static final String SUFFIX = ".bitmaps";

    private static final Logger LOG = LoggerFactory.getLogger(BitmapFile.class);
    private static final long MAGIC = 0x4c535450424d4150L; // LSTPBMAP
    private static final int VERSION = 1;
    private static final int IN_USE_OFFSET = 12;
    private static final int HEADER_BYTES = 16;
    private static final int ENABLED = 1;
    private static final int INCONSISTENT = 2;
    private static final int SHRUNK = 4;
    private static final int COUNT_MAX = 65_535;

    /// Values of the in-use flag: enabled bitmaps may lack a write, or all bitmaps may lack an edit.
    private static final int WRITTEN = 1;

    private static final int EDITED = 2;
    private static final int NAME_BYTES_MAX = 1023;

    private final Path image;
    private final Path file;
    private final DirtyBitmaps bitmaps;

    private final boolean readOnly;

    /// The device and inode of the image when it was opened.
    private final @Nullable Object imageKey;

    /// Whether this object read or created the file. Any other file is never modified.
    private boolean own;

    /// The image's modification time as recorded in the file.
    private long storedNanos;

    private volatile boolean isDisowned;

    private BitmapFile(Path image, BlockDevice disk) throws IOException {
        this.image = image;
        imageKey = Files.readAttributes(image, BasicFileAttributes.class).fileKey();
        file = image.resolveSibling(image.getFileName() + SUFFIX);
        readOnly = disk.capabilities().readOnly();
        bitmaps = new DirtyBitmaps(disk.description(), disk.size(), Long.MAX_VALUE, this);
    }

    /// Opens the side file of an image; returns null if the image is not a regular file. An unusable side file is
    /// logged, ignored and left unchanged.
    ///
    /// @param image the image's file name
    public static @Nullable BitmapFile beside(String image, BlockDevice disk) throws BlockException {
        BitmapFile beside;
        try {
            Path path = Path.of(image);
            if (image.isEmpty() || !Files.isRegularFile(path)) {
                return null;
            }
            beside = new BitmapFile(path, disk);
        } catch (IOException | InvalidPathException _) {
            return null;
        }
        List<DirtyBitmap> kept = List.of();
        if (Files.exists(beside.file)) {
            try {
                if (!beside.readOnly && !Files.isWritable(beside.file)) {
                    throw new IOException("the file is not writable");
                }
                kept = beside.read(disk.size());
                beside.storedNanos = beside.imageNanos();
                beside.own = true;
            } catch (IOException e) {
                LOG.warn("{}: cannot load the bitmaps, so the disk opens without them: {}", beside.file, e.toString());
            }
        }
        beside.bitmaps.load(kept, true);
        return beside;
    }

    /// The bitmaps in memory.
    public DirtyBitmaps live() {
        return bitmaps;
    }

    /// Records that the disk no longer shows this image's data, so that the image's next user finds the bitmaps
    /// inconsistent.
    public void disown() {
        isDisowned = true;
    }

    @Override
    public void checkAddition(int granularityBits, int kept) throws BlockException {
        if (!own && Files.exists(file)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot add a persistent bitmap: %s is damaged or belongs to another disk. Move it away and reopen the disk"
                            .formatted(file));
        }
        Path directory = file.toAbsolutePath().getParent();
        if (directory != null && !Files.isWritable(directory)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot add a persistent bitmap: %s cannot be written. Make its directory writable for the server"
                            .formatted(file));
        }
        if (kept >= COUNT_MAX) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "cannot add a bitmap to %s: the limit is %d. Remove one first".formatted(file, COUNT_MAX));
        }
    }

    @Override
    public void begin() throws BlockException {
        int missing = bitmaps.isEdited()
                ? EDITED
                : bitmaps.all().stream().anyMatch(BitmapFile::isKeptAndRecords) ? WRITTEN : 0;
        if (!own || missing == 0) {
            return;
        }
        FileCalls.run(() -> {
            try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE)) {
                ByteBuffer inUse =
                        ByteBuffer.allocate(Integer.BYTES).putInt(missing).flip();
                int _ = channel.write(inUse, IN_USE_OFFSET);
                channel.force(false);
            } catch (IOException e) {
                throw failure(e);
            }
        });
    }

    /// Stores the bitmaps if they have changed. No write may be in flight.
    public void store() throws BlockException {
        if (bitmaps.isStored() && isCurrent()) {
            return;
        }
        List<DirtyBitmap> kept =
                bitmaps.all().stream().filter(DirtyBitmap::isPersistent).toList();
        try {
            if (!kept.isEmpty()) {
                write(kept);
                own = true;
            } else if (own) {
                FileCalls.run(() -> Files.deleteIfExists(file));
                DirectorySync.parentIfReadable(file);
                own = false;
            }
        } catch (IOException e) {
            throw failure(e);
        }
        bitmaps.stored();
    }

    /// Whether the recorded modification time is still right. Closing an image may write metadata.
    private boolean isCurrent() {
        try {
            return !own || readOnly || storedNanos == imageNanos();
        } catch (IOException _) {
            return true; // The image is gone.
        }
    }

    private static boolean isKeptAndRecords(DirtyBitmap bitmap) {
        return bitmap.isPersistent() && bitmap.isRecording();
    }

    private BlockException failure(IOException cause) {
        return new BlockException(Kind.IO, "%s: %s".formatted(file, cause.getMessage()), cause);
    }

    /// Replaces the file atomically.
    private void write(List<DirtyBitmap> kept) throws IOException {
        AtomicFile.replace(file, fresh -> write(kept, fresh));
    }

    private void write(List<DirtyBitmap> kept, Path fresh) throws IOException {
        try (FileChannel channel = FileChannel.open(
                fresh,
                Set.of(StandardOpenOption.WRITE, StandardOpenOption.CREATE, StandardOpenOption.TRUNCATE_EXISTING),
                PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")))) {
            AtomicFile.copyAccess(image, fresh, mode -> mode | 0600);
            ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES);
            int _ = channel.write(
                    header.putLong(MAGIC).putInt(VERSION).putInt(0).flip());
            OutputStream packed = new GZIPOutputStream(Channels.newOutputStream(channel), 1 << 16);
            DataOutputStream out = new DataOutputStream(packed);
            out.writeLong(bitmaps.size());
            // A power failure must not bring an older modification time back.
            DirectorySync.withMetadata(image);
            storedNanos = imageNanos();
            out.writeLong(storedNanos);
            out.writeInt(kept.size());
            for (DirtyBitmap bitmap : kept) {
                write(bitmap, out);
            }
            out.flush();
            ((GZIPOutputStream) packed).finish();
        }
    }

    static void write(DirtyBitmap bitmap, DataOutputStream out) throws IOException {
        byte[] name = bitmap.name().getBytes(StandardCharsets.UTF_8);
        out.writeShort(name.length);
        out.write(name);
        out.writeByte(bitmap.granularityBits());
        out.writeByte((bitmap.isEnabled() ? ENABLED : 0)
                | (bitmap.isConsistent() ? 0 : INCONSISTENT)
                | (bitmap.shrunkFrom() > 0 ? SHRUNK : 0));
        if (bitmap.isConsistent()) {
            ClusterBitmap bits = bitmap.marked();
            for (long at = 0; at < bits.size(); at += Long.SIZE) {
                out.writeLong(bits.word64(at));
            }
        }
    }

    private List<DirtyBitmap> read(long diskBytes) throws IOException {
        try (InputStream raw = Files.newInputStream(file)) {
            ByteBuffer header = ByteBuffer.wrap(raw.readNBytes(HEADER_BYTES));
            if (header.remaining() < HEADER_BYTES || header.getLong() != MAGIC) {
                throw new IOException("it is not a bitmap side file");
            }
            int version = header.getInt();
            if (version != VERSION) {
                throw new IOException("its version is %d, not %d".formatted(version, VERSION));
            }
            int missing = header.getInt();
            DataInputStream in = new DataInputStream(new GZIPInputStream(raw, 1 << 16));
            long size = in.readLong();
            boolean same = in.readLong() == imageNanos() && size == diskBytes;
            List<DirtyBitmap> kept = new ArrayList<>();
            long room = Math.max(
                    DirtyBitmaps.RECORDING_BYTES_MAX, Runtime.getRuntime().maxMemory() / 2);
            int count = in.readInt();
            if (count < 0 || count > COUNT_MAX) {
                throw new IOException("it has %d bitmaps".formatted(count));
            }
            boolean whole = size == diskBytes && (missing == 0 || missing == WRITTEN);
            for (int left = count; left > 0; left--) {
                DirtyBitmap bitmap = read(in, size, room, same && missing == 0, whole);
                room -= bitmap.allocatedBytes();
                kept.add(bitmap);
            }
            // Reading to the end of the stream verifies its checksum.
            if (in.read() >= 0) {
                throw new IOException("it has data after the last bitmap");
            }
            return kept;
        }
    }

    /// @param current whether the disk has not been written since the bitmap was stored
    /// @param fits whether the disk's size is unchanged and no edit is missing
    static DirtyBitmap read(DataInputStream in, long size, long room, boolean current, boolean fits)
            throws IOException {
        int nameBytes = in.readUnsignedShort();
        if (nameBytes > NAME_BYTES_MAX) {
            throw new IOException("a bitmap's name has %d bytes".formatted(nameBytes));
        }
        String name = new String(in.readNBytes(nameBytes), StandardCharsets.UTF_8);
        int granularityBits = in.readUnsignedByte();
        int flags = in.readUnsignedByte();
        boolean possible = size >= 0
                && granularityBits >= DirtyBitmap.GRANULARITY_BITS_MIN
                && granularityBits <= DirtyBitmap.GRANULARITY_BITS_MAX
                && DirtyBitmap.count(size, granularityBits) / Byte.SIZE <= room;
        if (!possible) {
            throw new IOException("the bitmap '%s' is invalid, or needs a larger Java heap".formatted(name));
        }
        boolean enabled = (flags & ENABLED) != 0;
        boolean stored = (flags & INCONSISTENT) == 0;
        ClusterBitmap bits = new ClusterBitmap(stored ? DirtyBitmap.count(size, granularityBits) : 0);
        for (long at = 0; at < bits.size(); at += Long.SIZE) {
            bits.setWord64(at, in.readLong());
        }
        boolean consistent = stored && fits && (current || !enabled);
        DirtyBitmap bitmap = DirtyBitmap.read(name, granularityBits, enabled, consistent, bits);
        bitmap.rememberShrink((flags & SHRUNK) == 0 ? 0 : Long.MAX_VALUE);
        return bitmap;
    }

    /// The image's modification time. If another file has taken its name, the bitmaps do not describe that file, and
    /// the result is a time that no file has.
    private long imageNanos() throws IOException {
        BasicFileAttributes now = Files.readAttributes(image, BasicFileAttributes.class);
        return !isDisowned && Objects.equals(now.fileKey(), imageKey)
                ? now.lastModifiedTime().to(TimeUnit.NANOSECONDS)
                : Long.MIN_VALUE;
    }
}
