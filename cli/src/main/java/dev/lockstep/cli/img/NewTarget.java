package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.cli.img.Target.Filling;
import dev.lockstep.image.FileReplacement;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewFile.Undoing;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.NewLuks;
import dev.lockstep.image.NewQcow2;
import dev.lockstep.image.NewRaw;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverwrittenData;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/// The image that a copy creates. A new file gets its name, and a file with data is replaced, only when the copy is
/// complete.
///
/// @param cache the cache mode, with which `unsafe` omits the flushes
/// @param needed the files of the sources
public record NewTarget(NewImage image, ImageSpec spec, String cache, boolean hasBacking, NeededFiles needed) {
    /// Creates the image, fills it, and makes it durable under its name.
    ///
    /// @param source the disk that is copied
    public void write(Gate source, OverwriteArguments overwrite, Interruption interruption, Filling filling)
            throws IOException, InterruptedException {
        NamedImage.checkTarget(spec);
        NewFile file =
                NewFile.of(spec.text(), Images.inherited(false, cache, false)).with(overwrite.check(interruption));
        if (holdsPartOf(source, file.check())) {
            complete(source.size(), filling);
            return;
        }
        try (FileReplacement replacement =
                overwrite.isInPlace() ? null : FileReplacement.begin(file, image, hasBacking, needed)) {
            if (replacement == null) {
                create(file, spec, interruption, target -> {
                    NamedImage.check(spec, Use.OVERWRITE);
                    FileReplacement.deleteTemporary(file);
                    filling.fill(target);
                });
            } else {
                replace(replacement, interruption, filling);
            }
        }
    }

    /// Whether the target is a file with a raw copy of the source, or with the part that a killed command has left.
    private boolean holdsPartOf(Gate source, BlankCheck check) throws IOException {
        Path path = NewFile.pathOf(spec);
        boolean isPlainRaw = image instanceof NewRaw raw && raw.preallocation() == NewRaw.Preallocation.OFF;
        if (check.isForced() || !isPlainRaw || path == null || !Files.isRegularFile(path)) {
            return false;
        }
        try (OpenImage old = Images.openToRead(spec, "writeback", /* forceShare= */ false)) {
            Gate content = old.connect(true);
            if (BlankCheck.isBlank(content, /* needsProof= */ false)) {
                return false;
            }
            new OverwrittenData(content, source).requireNone(check, spec.text(), 0, content.size());
            return true;
        } catch (BlockException _) {
            // The creation of the image reports why the file cannot be overwritten.
            return false;
        }
    }

    /// Copies into such a file without emptying it, so that a failure loses nothing.
    private void complete(long bytes, Filling filling) throws IOException, InterruptedException {
        Target.fill(
                Images.openToResize(spec, cache),
                /* isZero= */ false,
                /* isPreallocated= */ false,
                target -> {
                    needed.requireNoneIn(target.image().graph(), target.image().image());
                    NamedImage.check(spec, Use.OVERWRITE);
                    target.gate().resize(bytes);
                    filling.fill(target);
                });
    }

    private void replace(FileReplacement replacement, Interruption interruption, Filling filling)
            throws IOException, InterruptedException {
        interruption.discards(replacement::discard);
        try {
            create(replacement.temporary(), replacement.temporarySpec(spec), interruption, filling);
            // Ctrl-C also stops the writer of a pipe, whose data then only seems complete.
            interruption.check();
            replacement.rename();
        } catch (IOException e) {
            throw replacement.explain(e);
        }
        NamedImage.check(spec, Use.OVERWRITE);
        replacement.finish();
    }

    private void create(NewFile file, ImageSpec written, Interruption interruption, Filling filling)
            throws IOException, InterruptedException {
        Undoing undoing = file.create(image, needed, interruption::discards);
        boolean done = false;
        try {
            boolean isZero = !hasBacking && readsAsZero(file.isResizable());
            Target.fill(Images.openToWrite(image.unlocked(written), cache), isZero, isPreallocated(), filling);
            interruption.keepsTarget();
            done = true;
        } finally {
            if (!done) {
                undoing.run();
            }
        }
    }

    private boolean readsAsZero(boolean isFile) {
        return switch (image) {
            case NewRaw _ -> isFile;
            case NewLuks _ -> false;
            case NewQcow2 qcow2 -> qcow2.options().readsAsZero();
            default -> true;
        };
    }

    private boolean isPreallocated() {
        return image instanceof NewQcow2 qcow2
                && qcow2.options().preallocation() != Preallocation.OFF
                && !qcow2.options().dataFileRaw();
    }
}
