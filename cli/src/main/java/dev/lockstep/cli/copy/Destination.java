package dev.lockstep.cli.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.copy.CopyPlace.Opened;
import dev.lockstep.cli.img.Interruption;
import dev.lockstep.cli.img.NewTarget;
import dev.lockstep.cli.img.OverwriteArguments;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewRaw;
import dev.lockstep.image.OverwrittenData;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.jspecify.annotations.Nullable;

/// A seekable destination. A file, or a quorum of files, is created with the source's length. Any other keeps its size.
///
/// @param text the destination as it was given
/// @param flush whether the copy is made durable
record Destination(
        CopyPlace place,
        String text,
        boolean flush,
        int connections,
        OverwriteArguments overwrite,
        Interruption interruption) {
    /// An open destination.
    ///
    /// @param isNew whether it has just been created, and so reads as zeroes and can be resized
    /// @param file the regular file that receives the data, or null
    /// @param control starts write-back during the copy
    record Open(Gate gate, boolean isNew, @Nullable Path file, CopyControl control) {
        /// Cuts a file to the length of its data, which need not be a whole number of sectors.
        void setExactLength(long length) throws IOException {
            if (file != null && length < gate.size()) {
                try (FileChannel end = FileChannel.open(file, StandardOpenOption.WRITE)) {
                    end.truncate(length);
                }
            }
        }
    }

    /// Writes the data, and flushes it if that is required.
    interface Filling {
        void fill(Open target) throws IOException, InterruptedException;
    }

    /// Checks and opens the destination, fills it, and closes it.
    ///
    /// @param source null for a pipe, which may overwrite all of the destination
    void write(@Nullable Opened source, Filling filling) throws IOException, InterruptedException {
        Opened from = source == null ? Opened.of(new MemoryDevice(0), 0) : source;
        ImageSpec created = createdImage();
        if (created != null) {
            create(created, from, filling);
            return;
        }
        NamedImage.checkTarget(new ImageSpec(text, "raw", false));
        // There is nothing to delete, so a signal may end the process at once.
        interruption.close();
        try (Opened target = CopyPlace.openTarget(place, connections, from.length(), from.files())) {
            if (target.length() < from.length()) {
                throw new IOException("the source has %d bytes and %s only %d: the destination must not be smaller"
                        .formatted(from.length(), name(), target.length()));
            }
            long end = source == null ? target.length() : source.length();
            if (!(place instanceof CopyPlace.Nowhere)) {
                new OverwrittenData(target.gate(), from.gate())
                        .requireNone(overwrite.check(interruption), name(), 0, end);
            }
            NamedImage.check(text, Use.OVERWRITE);
            try {
                filling.fill(new Open(target.gate(), false, null, flush ? target.control() : CopyControl.NONE));
            } catch (BlockException e) {
                throw new IOException("%s; %s is incomplete".formatted(e.getMessage(), name()), e);
            }
        }
    }

    String name() {
        return ServerPlace.unfold(text);
    }

    /// Returns null if the destination has a fixed size.
    private @Nullable ImageSpec createdImage() throws IOException {
        return switch (place) {
            case CopyPlace.Local(Path path)
            when !ImageText.isBlockDevice(path.toString()) -> new ImageSpec("file:" + path, "raw", false);
            case CopyPlace.Named(NewFile file) when file.isResizable() -> new ImageSpec(text, "raw", false);
            default -> null;
        };
    }

    private void create(ImageSpec spec, Opened source, Filling filling) throws IOException, InterruptedException {
        NewTarget created = new NewTarget(
                NewRaw.sparse(source.length()),
                spec,
                flush ? "writeback" : "unsafe",
                /* hasBacking= */ false,
                source.files());
        created.write(source.gate(), overwrite, interruption, target -> {
            Path file = place instanceof CopyPlace.Local
                    ? Path.of(target.image().image().filename())
                    : null;
            filling.fill(new Open(target.gate(), target.isZero(), file, target.writeBehind()));
        });
    }
}
