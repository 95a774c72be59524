package dev.lockstep.block.bitmap;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.zip.GZIPInputStream;
import java.util.zip.GZIPOutputStream;

/// Copies of a disk's persistent bitmaps, which can be stored in a small space while the disk is written.
///
/// The originals cannot be stored then, because they may be in the middle of an edit that is rolled back. A copy has a
/// larger granularity where the space requires that, so it marks a superset. docs/bitmap-file.md has the format.
///
/// Any thread may mark. One thread at a time may encode, and another may resize meanwhile.
public final class BitmapCopies {
    /// The number of bitmaps whose names still leave space for their bits.
    public static final int COUNT_MAX = 64;

    /// The size of the encoded form. It holds one bit for each 4 MiB of 2 TiB, whatever is marked.
    private static final int ENCODED_BYTES_MAX = 96 << 10;

    /// Limits the time that encoding a copy takes. A disk of 256 GiB has this many bits of 64 KiB.
    private static final long BITS_MAX = 1 << 22;

    /// @param granularityBits that of the original
    private record Copy(DirtyBitmap bitmap, int granularityBits) {}

    private final List<Copy> copies;
    private volatile long diskBytes;

    /// The least granularity, as a logarithm, with which the copies have last fitted.
    private int fittingBits = DirtyBitmap.GRANULARITY_BITS_MIN;

    /// Copies the persistent bitmaps. No edit and no write may be in progress.
    public BitmapCopies(DirtyBitmaps originals) {
        diskBytes = originals.size();
        copies = originals.all().stream()
                .filter(DirtyBitmap::isPersistent)
                .map(it -> new Copy(coarsen(it, diskBytes), it.granularityBits()))
                .toList();
    }

    private DirtyBitmap coarsen(DirtyBitmap bitmap, long size) {
        int bits = Math.max(fittingBits, bitmap.granularityBits());
        while (bits < DirtyBitmap.GRANULARITY_BITS_MAX && DirtyBitmap.count(size, bits) > BITS_MAX) {
            bits++;
        }
        return bitmap.copy(bits, size);
    }

    /// Whether the disk had no persistent bitmap.
    public boolean isEmpty() {
        return copies.isEmpty();
    }

    /// Whether any copy is enabled and consistent.
    public boolean isRecording() {
        return copies.stream().anyMatch(it -> it.bitmap.isRecording());
    }

    /// Marks a range of bytes in the enabled copies.
    public void mark(long offset, long length) {
        for (Copy copy : copies) {
            if (length > 0 && copy.bitmap.isRecording()) {
                copy.bitmap.mark(offset, length);
            }
        }
    }

    /// Returns the number of set bits in all copies.
    public long count() {
        return copies.stream().mapToLong(it -> it.bitmap.marked().count()).sum();
    }

    /// Drops the marks beyond a new size of the disk, or adds a clean range.
    public void resize(long bytes) {
        diskBytes = bytes;
        copies.forEach(it -> it.bitmap.resize(bytes));
    }

    /// Returns the encoded form, which is empty without bitmaps. It has every mark that was set before the call.
    public ByteBuffer encode() {
        byte[] encoded = copies.isEmpty() ? new byte[0] : compress();
        while (encoded.length > ENCODED_BYTES_MAX && fittingBits < DirtyBitmap.GRANULARITY_BITS_MAX) {
            int finest = copies.stream()
                    .mapToInt(it -> it.bitmap.granularityBits())
                    .min()
                    .orElseThrow();
            fittingBits = Math.min(Math.max(fittingBits, finest) + 1, DirtyBitmap.GRANULARITY_BITS_MAX);
            encoded = compress();
        }
        return ByteBuffer.wrap(encoded);
    }

    private byte[] compress() {
        long size = diskBytes;
        var bytes = new ByteArrayOutputStream();
        try (var out = new DataOutputStream(new BufferedOutputStream(new GZIPOutputStream(bytes)))) {
            out.writeLong(size);
            out.writeByte(copies.size());
            for (Copy copy : copies) {
                out.writeByte(copy.granularityBits);
                BitmapFile.write(coarsen(copy.bitmap, size), out);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        return bytes.toByteArray();
    }

    /// Gives an empty set the bitmaps and the size of an encoded form that is not empty.
    ///
    /// @throws IOException if that form is invalid
    public static void decode(ByteBuffer encoded, DirtyBitmaps target) throws IOException {
        var packed =
                new GZIPInputStream(new ByteArrayInputStream(encoded.array(), encoded.arrayOffset(), encoded.limit()));
        try (var in = new DataInputStream(new BufferedInputStream(packed))) {
            long size = in.readLong();
            List<DirtyBitmap> found = new ArrayList<>();
            for (int left = in.readUnsignedByte(); left > 0; left--) {
                int bits =
                        Math.clamp(in.readByte(), DirtyBitmap.GRANULARITY_BITS_MIN, DirtyBitmap.GRANULARITY_BITS_MAX);
                DirtyBitmap coarse =
                        BitmapFile.read(in, size, BITS_MAX / Byte.SIZE, /* current= */ true, /* fits= */ true);
                boolean fitsInMemory = DirtyBitmap.count(size, bits) / Byte.SIZE <= DirtyBitmaps.RECORDING_BYTES_MAX;
                found.add(fitsInMemory ? coarse.copy(bits, size) : coarse);
            }
            target.resize(size);
            target.load(found, true);
        }
    }
}
