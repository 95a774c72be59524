package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.ImageSpec.Backing;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An open qcow2 image with all its underlying devices. Closing it closes all of them.
final class OpenImage implements AutoCloseable {
    /// Options with caches large enough to avoid eviction. Discards are passed to the file.
    static final Qcow2Options LARGE_CACHES = options(Qcow2Options.UNSPECIFIED, Qcow2Options.UNSPECIFIED, false);

    /// Options with the smallest possible caches.
    static final Qcow2Options TIGHT = options(0, 512, false);

    /// Options under which discarded clusters stay allocated. Not valid for version 2.
    static final Qcow2Options NO_DISCARD_UNREF = options(0, 512, true);

    /// All open devices, starting with the image.
    private final List<BlockDevice> devices = new ArrayList<>();

    private final Qcow2Options options;

    private OpenImage(Qcow2Options options) {
        this.options = options;
    }

    private static Qcow2Options options(long bytes, long entryBytes, boolean noUnref) {
        Qcow2Options usual = Qcow2Options.DEFAULTS;
        return new Qcow2Options(
                usual.lazyRefcounts(),
                true,
                usual.passDiscardSnapshot(),
                true,
                noUnref,
                Qcow2Options.UNSPECIFIED,
                bytes,
                entryBytes,
                bytes,
                usual.cacheCleanInterval(),
                null);
    }

    /// Opens an image that was created from a recipe.
    static OpenImage open(ImageSpec spec, Path image, boolean readOnly) throws BlockException {
        OpenImage opened = new OpenImage(readOnly ? LARGE_CACHES : TIGHT);
        try {
            Gate data = spec.external() ? opened.file(ImageSpec.dataFile(image), readOnly) : null;
            opened.add(spec, opened.file(image, readOnly), data, image, readOnly);
            return opened;
        } catch (BlockException e) {
            opened.close();
            throw e;
        }
    }

    /// Opens an image on the given devices for its file and, if it has one, its external data file.
    static OpenImage open(ImageSpec spec, Gate file, @Nullable Gate data, Path image, Qcow2Options options)
            throws BlockException {
        OpenImage opened = new OpenImage(options);
        try {
            opened.add(spec, file, data, image, false);
            return opened;
        } catch (BlockException e) {
            opened.close();
            throw e;
        }
    }

    /// Returns a gate to the image.
    Gate gate() {
        return new Gate(device());
    }

    Qcow2Device device() {
        return (Qcow2Device) devices.getFirst();
    }

    @Override
    public void close() throws BlockException {
        for (BlockDevice device : devices) {
            device.close();
        }
    }

    private void add(ImageSpec spec, Gate file, @Nullable Gate data, Path image, boolean readOnly)
            throws BlockException {
        add(Qcow2Device.open(file, backing(spec, image), data, options, readOnly));
    }

    private @Nullable Gate backing(ImageSpec spec, Path image) throws BlockException {
        if (spec.below() == Backing.NOTHING) {
            return null;
        }
        Gate file = file(spec.backingFile(image), true);
        return spec.below().raw() ? file : Gate.readOnly(add(Qcow2Device.open(file, null, null, options, true)));
    }

    private Gate file(Path path, boolean readOnly) throws BlockException {
        FileOptions options = FileOptions.of(path);
        return readOnly
                ? Gate.readOnly(add(FileDevice.open(options.asReadOnly())))
                : new Gate(add(FileDevice.open(options)));
    }

    private <T extends BlockDevice> T add(T device) {
        devices.addFirst(device);
        return device;
    }
}
