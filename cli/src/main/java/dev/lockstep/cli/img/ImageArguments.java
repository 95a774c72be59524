package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.UserObjects;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The options that specify how FILE is interpreted.
final class ImageArguments {
    @Mixin
    private ObjectArguments objects = new ObjectArguments();

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The image's format. Default: raw for *.raw, or else detected.")
    private @Nullable String format;

    @Option(names = "--image-opts", description = "FILE is a list of options, as in driver=raw,file.filename=PATH.")
    private boolean dotted;

    /// Sets the format from an alias of `-f`.
    void setFormat(@Nullable String name) {
        format = name;
    }

    ImageSpec spec(String file) throws BlockException {
        return spec(file, format);
    }

    /// Returns the specification of a second file, whose format has its own option.
    ImageSpec spec(String file, @Nullable String otherFormat) throws BlockException {
        return new ImageSpec(file, otherFormat, dotted, objects());
    }

    /// Returns the objects defined with `--object`.
    UserObjects objects() throws BlockException {
        return objects.objects();
    }
}
