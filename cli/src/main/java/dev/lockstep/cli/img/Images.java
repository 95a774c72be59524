package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileOptions.Aio;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.RebaseJob;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import java.io.IOException;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// Opens images for the subcommands.
final class Images {
    private Images() {}

    /// Returns the driver registry for an image.
    static Registry drivers(ImageSpec spec) {
        return Drivers.forCopies(spec.objects());
    }

    /// Returns an image's option tree, which selects an internal snapshot unless `snapshot` is null.
    static Options tree(ImageSpec spec, @Nullable String snapshot) throws BlockException {
        try {
            return spec.tree(snapshot);
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    /// Opens the future backing image of an overlay read-only. It first stores the writes of a killed process in that
    /// image, because they would vanish from under the overlay at a reboot.
    static OpenImage openAsBacking(ImageSpec spec, String cache, boolean forceShare) throws IOException {
        OpenImage opened = openToRead(spec, cache, forceShare);
        boolean awaitsReplay = opened.image().children().values().stream()
                .map(opened.graph()::target)
                .anyMatch(file -> file != null && file.showsLoggedWrites());
        if (!awaitsReplay) {
            return opened;
        }
        opened.close();
        try {
            openAlone(spec, cache).close();
        } catch (BlockException e) {
            throw new BlockException(
                    e.kind(),
                    ("cannot use %1$s as a backing image before the writes of a killed process are stored in it. Run"
                                    + " `lockstep img check -r leaks %3$s`, and repeat this command. Storing them here"
                                    + " has failed: %2$s")
                            .formatted(spec.text(), e.getMessage(), ShellWords.quoted(spec.text())),
                    e);
        }
        return openToRead(spec, cache, forceShare);
    }

    /// Opens an image read-only.
    ///
    /// @param forceShare whether other processes may be writing to it
    static OpenImage openToRead(ImageSpec spec, String cache, boolean forceShare) throws BlockException {
        return openToRead(spec, null, cache, forceShare);
    }

    /// Opens an image or one of its internal snapshots read-only.
    ///
    /// @param snapshot the value of `-l`, or null for the current state
    static OpenImage openToRead(ImageSpec spec, @Nullable String snapshot, String cache, boolean forceShare)
            throws BlockException {
        return open(spec, tree(spec, snapshot), inherited(true, cache, forceShare));
    }

    /// Opens an image for writing.
    static OpenImage openToWrite(ImageSpec spec, String cache) throws BlockException {
        return openAs(spec, inherited(false, cache, false), cache);
    }

    /// Opens an image with the given flags and cache mode.
    static OpenImage openAs(ImageSpec spec, Inherited inherited, String cache) throws BlockException {
        OpenImage image = open(spec, tree(spec, null), inherited);
        if (!inherited.readOnly() && isWriteThrough(cache)) {
            image.writeThrough();
        }
        return image;
    }

    /// Opens an image for writing without a write-through filter, so that it can be resized. The caller
    /// flushes.
    static OpenImage openToResize(ImageSpec spec, String cache) throws BlockException {
        return open(spec, tree(spec, null), inherited(false, cache, false));
    }

    /// Opens an image for writing without its backing image.
    static OpenImage openAlone(ImageSpec spec, String cache) throws BlockException {
        return openAlone(spec, inherited(false, cache, false));
    }

    /// Opens an image with the given flags and without its backing image.
    static OpenImage openAlone(ImageSpec spec, Inherited inherited) throws BlockException {
        try (ContainerFile container = ContainerFile.open(spec, inherited(true, "writeback", true))) {
            if (!Formats.isFormat(container.format())) {
                return open(spec, tree(spec, null), inherited);
            }
        }
        return open(spec, tree(spec, null).with("backing", new Option.Nothing()), inherited);
    }

    private static OpenImage open(ImageSpec spec, Options tree, Inherited inherited) throws BlockException {
        try {
            // A quorum that repairs would write, and would displace the server that uses its exports.
            return OpenImage.open(
                    inherited.readOnly() ? QuorumTree.withoutRepairs(tree) : tree, inherited, drivers(spec));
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

    /// Fails if an internal snapshot of an image would read other data on top of `below` than it does now.
    ///
    /// @param spec the specification that `image` was opened with
    /// @param below the future contents of the backing image, or null for none
    static void requireSnapshotsUnchanged(ImageSpec spec, Node image, @Nullable Gate below) throws IOException {
        if (!(image.bare() instanceof Qcow2Device device)) {
            return;
        }
        for (SnapshotEntry entry : device.snapshots()) {
            try (OpenImage snapshot = openToRead(spec, "snapshot.id=" + entry.id(), "writeback", true)) {
                // A rebase writes only where the contents would change.
                new RebaseJob(snapshot.connect(true), below).run();
            } catch (BlockException e) {
                throw e.kind() != Kind.READ_ONLY
                        ? e
                        : new BlockException(
                                Kind.INVALID,
                                ("cannot change the backing data of %s: its internal snapshot '%s' would be corrupted."
                                                + " Save the snapshot with 'lockstep img convert -l' if you need it, and"
                                                + " delete it with 'lockstep img snapshot -d'")
                                        .formatted(image.filename(), entry.name()));
            }
        }
    }

    /// Returns the format of an open image; `raw` for a driver that is not a format.
    static String format(Node image) {
        return Formats.isFormat(image.driver()) ? image.driver() : "raw";
    }
}
