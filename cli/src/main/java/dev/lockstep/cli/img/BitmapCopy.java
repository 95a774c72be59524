package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.image.OpenImage;
import java.util.ArrayList;
import java.util.List;

/// The dirty bitmaps to copy with an image: those of the top image, not of its backing images.
///
/// @param diskBytes the size of their disk, or -1 if no bitmaps are to be copied
record BitmapCopy(List<DirtyBitmap> bitmaps, long diskBytes) {
    /// Copies no bitmaps.
    static final BitmapCopy NONE = new BitmapCopy(List.of(), -1);

    /// Selects the bitmaps of `source`.
    ///
    /// @param skipBroken whether inconsistent bitmaps are skipped with a warning instead of being an
    ///     error
    static BitmapCopy of(OpenImage source, boolean skipBroken) throws BlockException {
        Qcow2Device device = device(source);
        List<DirtyBitmap> copied = new ArrayList<>();
        for (DirtyBitmap bitmap : device.bitmaps().all()) {
            if (bitmap.isConsistent()) {
                copied.add(bitmap);
            } else if (skipBroken) {
                System.err.println("lockstep img convert: warning: the bitmap '%s' is inconsistent and was skipped"
                        .formatted(bitmap.name()));
            } else {
                throw new BlockException(
                        Kind.INVALID,
                        ("the bitmap '%s' is inconsistent; pass --skip-broken-bitmaps, or remove it with 'lockstep img"
                                        + " bitmap --remove'")
                                .formatted(bitmap.name()));
            }
        }
        return new BitmapCopy(copied, device.size());
    }

    /// A prepared copy into one image.
    interface To {
        /// Copies the bitmaps. No request may be in flight.
        void run() throws BlockException;
    }

    /// Prepares the copy into `image`. Enabled bitmaps stay enabled.
    ///
    /// @throws BlockException if the image cannot store bitmaps
    To to(OpenImage image) throws BlockException {
        if (diskBytes < 0) {
            return () -> {};
        }
        Qcow2Device target = device(image);
        return () -> {
            DirtyBitmaps kept = target.bitmaps();
            for (DirtyBitmap bitmap : bitmaps) {
                kept.add(bitmap.name(), bitmap.granularity(), true);
                kept.merge(bitmap.name(), bitmap, diskBytes);
                kept.enable(bitmap.name(), bitmap.isEnabled());
            }
        };
    }

    /// Returns the image's qcow2 device, which stores its bitmaps.
    private static Qcow2Device device(OpenImage image) throws BlockException {
        if (image.image().bare() instanceof Qcow2Device device) {
            return device;
        }
        throw new BlockException(
                Kind.UNSUPPORTED,
                "--bitmaps: %s is a %s image, but only qcow2 images store bitmaps internally"
                        .formatted(image.image().device().description(), Images.format(image.image())));
    }
}
