package dev.lockstep.cli.img;

import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewFile.Undoing;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.NewLuks;
import dev.lockstep.image.NewQcow2;
import dev.lockstep.image.NewRaw;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;

/// The image that a command writes. A newly created one is deleted on close unless [#keep] was called.
final class Target implements AutoCloseable {
    private final OpenImage image;
    private final Gate gate;
    private final CopiedData copied;
    private final boolean zero;
    private final Undoing undoing;
    private boolean isPreallocated;
    private boolean kept;
    private volatile boolean isComplete;

    private Target(OpenImage image, boolean zero, Undoing undoing) {
        this.image = image;
        this.gate = image.connect(false);
        this.copied = new CopiedData(gate);
        this.zero = zero;
        this.undoing = undoing;
    }

    /// Wraps an existing image.
    ///
    /// @param zero whether it is known to read as zeroes
    static Target existing(OpenImage image, boolean zero) {
        return new Target(image, zero, () -> {});
    }

    /// Creates an image.
    ///
    /// @param bare whether it has no backing image
    static Target make(
            NewImage image, ImageSpec spec, String cache, boolean bare, NeededFiles needed, Interruption interruption)
            throws IOException {
        NewFile file =
                NewFile.of(spec.text(), Images.inherited(false, cache, false)).with(BlankCheck.FORCED);
        Undoing undoing = file.create(image, needed, interruption::discards);
        boolean done = false;
        try {
            NamedImage.check(spec, Use.OVERWRITE);
            Target target = new Target(
                    Images.openToWrite(image.unlocked(spec), cache),
                    bare && isZero(image, file.isResizable()),
                    undoing);
            target.isPreallocated = image instanceof NewQcow2 qcow2
                    && qcow2.options().preallocation() != Preallocation.OFF
                    && !qcow2.options().dataFileRaw();
            interruption.discards(target::discardUnlessComplete);
            done = true;
            return target;
        } finally {
            if (!done) {
                undoing.run();
            }
        }
    }

    private static boolean isZero(NewImage image, boolean file) {
        return switch (image) {
            case NewRaw _ -> file;
            case NewLuks _ -> false;
            case NewQcow2 qcow2 -> qcow2.options().readsAsZero();
            default -> true;
        };
    }

    OpenImage image() {
        return image;
    }

    Gate gate() {
        return gate;
    }

    /// Adapts a copy's options: zeroes are skipped if the image reads as zeroes, and never undo its preallocation.
    CopyOptions adapt(CopyOptions options, boolean topLayerOnly) {
        return options.with(zero, topLayerOnly).withAllocation(options.allocate() || (isPreallocated && !zero));
    }

    /// Marks the image as complete.
    void keep() {
        kept = true;
    }

    @Override
    public void close() throws IOException {
        try {
            image.close();
            copied.requireIntact();
            isComplete = kept;
        } finally {
            discardUnlessComplete();
        }
    }

    /// Deletes a newly created image, unless it was kept and has been closed. Thread-safe.
    private void discardUnlessComplete() throws IOException {
        if (!isComplete) {
            undoing.run();
        }
    }
}
