package dev.lockstep.cli.img;

import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// How what is to lie below a new image is found.
///
/// @param file the image's name, from which a relative name counts
/// @param unsafe the backing file is not looked at
/// @param objects what the options of the backing file may name
record NewBacking(String file, boolean unsafe, UserObjects objects) implements NewImage.Context {
    /// How long the image becomes: looks at the backing file, which says so if nobody else does.
    ///
    /// @param options that are complained about
    /// @param bytes what its user said, or negative
    @Override
    public long length(OptionReader options, long bytes, @Nullable String backing, @Nullable String format)
            throws IOException {
        if (backing != null && backing.isEmpty()) {
            throw options.invalid("the backing file name is empty; omit -b");
        }
        if (backing == null && format != null) {
            throw options.invalid("a backing format is given without a backing file; pass -b");
        }
        if (backing != null && ImageName.relativeTo(file, backing).equals(file)) {
            throw options.invalid("%s would be its own backing file".formatted(file));
        }
        if (unsafe && backing != null && format == null) {
            throw options.invalid("the backing file's format is missing; -u requires -F");
        }
        if (backing == null || (unsafe && bytes >= 0)) {
            if (bytes < 0) {
                throw options.invalid("SIZE is missing");
            }
            return bytes;
        }
        if (unsafe) {
            throw options.invalid("SIZE is missing; with -u it cannot be taken from the backing file");
        }
        ImageSpec spec = new ImageSpec(ImageName.relativeTo(file, backing), format, false, objects);
        // A running guest may have it open: that is how its disk gets a snapshot outside.
        try (OpenImage opened = Images.openToRead(spec, "writeback", true)) {
            if (format == null) {
                throw options.invalid("the backing file's format is missing; pass -F %s if that is the format of %s"
                        .formatted(Images.format(opened.image()), backing));
            }
            ChainLimit.checkAbove(opened.graph(), opened.image());
            return bytes >= 0 ? bytes : opened.connect(true).size();
        }
    }
}
