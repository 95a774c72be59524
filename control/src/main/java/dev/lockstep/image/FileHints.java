package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.open.OptionReader;

/// The options `nocow` and `extent_size_hint`, which control how the host file system lays out a new file.
///
/// @param extentBytes 0 for the file system's default
@SuppressWarnings({"InvalidBlockTag", "InvalidParam"}) // InvalidParam: the comment names an option.
public record FileHints(boolean noCow, long extentBytes) {
    static FileHints read(OptionReader options) throws BlockException {
        FileHints hints = new FileHints(options.bool("nocow", false), options.bytes("extent_size_hint", 0));
        if (hints.extentBytes >= 1L << 32) {
            throw options.invalid("Extent size hint is too large");
        }
        return hints;
    }

    /// Empties the file and sets its attributes, which file systems accept for empty files only.
    void apply(ImageFiles files) throws BlockException {
        if ((!noCow && extentBytes == 0) || (files.file().device() instanceof DryRun run && run.isRegularFile)) {
            return;
        }
        if (!files.isResizable() || !(files.file().device() instanceof FileDevice file)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot apply nocow or extent_size_hint to %s: it is not a regular file. Omit these options"
                            .formatted(files.filename()));
        }
        files.file().resize(0);
        file.setLayout(noCow, (int) extentBytes);
    }
}
