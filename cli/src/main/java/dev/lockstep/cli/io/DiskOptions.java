package dev.lockstep.cli.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.UserObjects;
import java.util.EnumSet;
import java.util.Locale;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The options with which `lockstep io` opens a disk.
///
/// @param format the image format, or null to probe it
/// @param unmap whether discards release space
/// @param aio the backend for direct I/O
/// @param objects the objects, such as secrets, that driver options can refer to
record DiskOptions(
        @Nullable String format, Set<Flag> flags, CacheMode cache, boolean unmap, Aio aio, UserObjects objects) {
    private static final Set<String> AIO_MODES = Set.of("threads", "native", "io_uring");

    /// Boolean options.
    enum Flag {
        /// The file name is a list of driver options (`--image-opts`).
        IMAGE_OPTIONS,
        /// The disk is opened read-only.
        READ_ONLY,
        /// Writes go to a temporary overlay.
        SNAPSHOT,
        /// Other processes may write to the disk while it is open.
        FORCE_SHARE,
        /// Data read from backing images is copied into the top image.
        COPY_ON_READ
    }

    /// The defaults. As in qemu-io, the cache mode is writethrough, so completed writes survive a crash.
    static final DiskOptions NONE =
            new DiskOptions(null, Set.of(), CacheMode.WRITETHROUGH, true, Aio.AUTO, UserObjects.NONE);

    /// Returns the defaults for the `open` command, which inherits only the objects from the command line.
    DiskOptions asForOpen() {
        return NONE.with(objects);
    }

    boolean has(Flag flag) {
        return flags.contains(flag);
    }

    boolean readOnly() {
        return has(Flag.READ_ONLY);
    }

    DiskOptions with(Flag flag, boolean value) {
        Set<Flag> changed = EnumSet.noneOf(Flag.class);
        changed.addAll(flags);
        if (value) {
            changed.add(flag);
        } else {
            changed.remove(flag);
        }
        return new DiskOptions(format, changed, cache, unmap, aio, objects);
    }

    DiskOptions with(UserObjects defined) {
        return new DiskOptions(format, flags, cache, unmap, aio, defined);
    }

    DiskOptions withFormat(@Nullable String name) {
        return new DiskOptions(name, flags, cache, unmap, aio, objects);
    }

    /// Returns a copy with the given QEMU cache mode.
    DiskOptions withCache(String mode) throws BlockException {
        for (CacheMode each : CacheMode.values()) {
            if (each.name().toLowerCase(Locale.ROOT).equals(mode)) {
                return new DiskOptions(format, flags, each, unmap, aio, objects);
            }
        }
        throw new BlockException(Kind.INVALID, "Invalid cache option: " + mode);
    }

    /// Returns a copy with the given discard mode.
    DiskOptions withDiscard(String mode) throws BlockException {
        boolean releases = switch (mode) {
            case "unmap", "on" -> true;
            case "ignore", "off" -> false;
            default -> throw new BlockException(Kind.INVALID, "Invalid discard option: " + mode);
        };
        return new DiskOptions(format, flags, cache, releases, aio, objects);
    }

    /// Returns a copy with the given QEMU AIO mode.
    DiskOptions withAio(String mode) throws BlockException {
        if (!AIO_MODES.contains(mode)) {
            throw new BlockException(Kind.INVALID, "Invalid aio option: " + mode);
        }
        Aio way = Aio.valueOf(mode.toUpperCase(Locale.ROOT));
        return new DiskOptions(format, flags, cache, unmap, way, objects);
    }

    Inherited inherited() {
        boolean direct = cache == CacheMode.NONE || cache == CacheMode.DIRECTSYNC;
        boolean writesOnlyOverlay = has(Flag.SNAPSHOT) && !has(Flag.COPY_ON_READ);
        return new Inherited(
                readOnly() || writesOnlyOverlay,
                direct,
                cache == CacheMode.UNSAFE,
                has(Flag.FORCE_SHARE),
                unmap,
                Inherited.DetectZeroes.OFF,
                aio);
    }

    boolean writeThrough() {
        return cache == CacheMode.WRITETHROUGH || cache == CacheMode.DIRECTSYNC;
    }
}
