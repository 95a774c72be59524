package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// Opens images, for all commands.
final class Images {
    private Images() {}

    /// Those that an image is opened with.
    static Registry drivers(ImageSpec spec) {
        return Drivers.forCopies(spec.objects());
    }

    /// What a description means, as it was at a snapshot unless that is null.
    static Options tree(ImageSpec spec, @Nullable String snapshot) throws BlockException {
        try {
            return spec.tree(snapshot);
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    /// For reading.
    ///
    /// @param forceShare others may be writing to it
    static OpenImage openToRead(ImageSpec spec, String cache, boolean forceShare) throws BlockException {
        return openToRead(spec, null, cache, forceShare);
    }

    /// For reading what it was when a snapshot inside it was taken.
    ///
    /// @param snapshot what `-l` says, or null for the image as it is
    static OpenImage openToRead(ImageSpec spec, @Nullable String snapshot, String cache, boolean forceShare)
            throws BlockException {
        return open(spec, tree(spec, snapshot), inherited(true, cache, forceShare));
    }

    /// For writing.
    static OpenImage openToWrite(ImageSpec spec, String cache) throws BlockException {
        return openAs(spec, inherited(false, cache, false), cache);
    }

    /// As somebody wants it, who also says which cache mode that is.
    static OpenImage openAs(ImageSpec spec, Inherited inherited, String cache) throws BlockException {
        OpenImage image = open(spec, tree(spec, null), inherited);
        if (!inherited.readOnly() && isWriteThrough(cache)) {
            image.writeThrough();
        }
        return image;
    }

    /// For somebody who changes its length and flushes by himself: nothing lies above it.
    static OpenImage openToResize(ImageSpec spec, String cache) throws BlockException {
        return open(spec, tree(spec, null), inherited(false, cache, false));
    }

    /// The same without what lies below it.
    static OpenImage openAlone(ImageSpec spec, String cache) throws BlockException {
        return openAlone(spec, inherited(false, cache, false));
    }

    /// The same as somebody wants it.
    static OpenImage openAlone(ImageSpec spec, Inherited inherited) throws BlockException {
        try (Holder holder = Holder.open(spec, inherited(true, "writeback", true))) {
            if (!Formats.isFormat(holder.format())) {
                return open(spec, tree(spec, null), inherited);
            }
        }
        return open(spec, tree(spec, null).with("backing", new Option.Nothing()), inherited);
    }

    private static OpenImage open(ImageSpec spec, Options tree, Inherited inherited) throws BlockException {
        try {
            return OpenImage.open(tree, inherited, drivers(spec));
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    static Inherited inherited(boolean readOnly, String cache, boolean forceShare) throws BlockException {
        CacheMode mode = cacheMode(cache);
        return new Inherited(
                readOnly,
                mode == CacheMode.NONE || mode == CacheMode.DIRECTSYNC,
                mode == CacheMode.UNSAFE,
                forceShare,
                true,
                DetectZeroes.OFF,
                Aio.AUTO);
    }

    private static boolean isWriteThrough(String cache) throws BlockException {
        CacheMode mode = cacheMode(cache);
        return mode == CacheMode.WRITETHROUGH || mode == CacheMode.DIRECTSYNC;
    }

    private static CacheMode cacheMode(String text) throws BlockException {
        for (CacheMode mode : CacheMode.values()) {
            if (mode.name().toLowerCase(Locale.ROOT).equals(text)) {
                return mode;
            }
        }
        throw new BlockException(
                Kind.INVALID,
                "unknown cache mode '%s'; use writeback, none, writethrough, directsync or".formatted(text)
                        + " unsafe");
    }

    /// The name of an open image's format: what is no format is a raw disk.
    static String format(Node image) {
        return Formats.isFormat(image.driver()) ? image.driver() : "raw";
    }
}
