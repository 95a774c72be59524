package dev.lockstep.cli.img;

import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.http.HttpFile;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.OriginRecord;
import dev.lockstep.image.FormatFacts;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Validates the backing file of a new image.
///
/// @param file the new image's name, against which a relative backing name is resolved
/// @param unsafe whether the backing file may be missing or invalid
/// @param objects the objects that the backing file's options may refer to
/// @param needed receives the files of the backing chain
/// @param sources receives the files on web servers that the new image depends on
/// @param encrypted receives the name of the backing file if its disk is encrypted
record NewBacking(
        String file,
        boolean unsafe,
        UserObjects objects,
        NeededFiles needed,
        List<HttpFile> sources,
        List<String> encrypted)
        implements NewImage.Context {
    NewBacking(String file, boolean unsafe, UserObjects objects, NeededFiles needed) {
        this(file, unsafe, objects, needed, new ArrayList<>(), new ArrayList<>());
    }

    /// Returns the size of the new image, which defaults to that of the backing file.
    ///
    /// @param options used to report errors
    /// @param bytes the size that the user gave, or negative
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
            if (backing != null) {
                needed.addUnchecked(spec(backing, format));
                if (hasEncryptedHeader(spec(backing, format))) {
                    encrypted.add(backing);
                }
            }
            return bytes;
        }
        if (unsafe) {
            throw options.invalid("SIZE is missing; with -u it cannot be taken from the backing file");
        }
        // A running guest may have the image open, as when an external snapshot is taken.
        try (OpenImage opened = Images.openAsBacking(spec(backing, format), "writeback", true)) {
            if (format == null) {
                throw options.invalid("the backing file's format is missing; pass -F %s if that is the format of %s"
                        .formatted(Images.format(opened.image()), backing));
            }
            ChainLimit.checkAbove(opened.graph(), opened.image());
            needed.add(opened.graph(), opened.image());
            if (EncryptionRule.isEncrypted(opened.image())) {
                encrypted.add(backing);
            }
            NamePolicy.allowAlso(spec(backing, format).text());
            sources.addAll(OriginRecord.validatedSources(opened.graph(), opened.image()));
            return bytes >= 0 ? bytes : opened.connect(true).size();
        }
    }

    /// Examines an image that need not be valid, without its key and without connecting to a server.
    private static boolean hasEncryptedHeader(ImageSpec image) {
        try {
            FormatFacts facts =
                    new File(image.text()).exists() ? ImageFacts.of(image, true).known() : null;
            return facts != null && facts.isEncrypted();
        } catch (IOException _) {
            return false;
        }
    }

    private ImageSpec spec(String backing, @Nullable String format) {
        return new ImageSpec(ImageName.relativeTo(file, backing), format, false, objects);
    }
}
