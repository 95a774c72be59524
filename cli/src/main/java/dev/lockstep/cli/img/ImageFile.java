package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.UserObjects;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Parameters;

/// The FILE argument of a command that works on one image.
final class ImageFile {
    @Mixin
    private ImageArguments arguments = new ImageArguments();

    @Parameters(index = "0", paramLabel = "FILE", description = "The image.")
    @SuppressWarnings("NullAway.Init")
    private String name;

    /// Returns the argument as given.
    String name() {
        return name;
    }

    ImageSpec spec() throws BlockException {
        return arguments.spec(name);
    }

    /// Returns the objects defined with `--object`.
    UserObjects objects() throws BlockException {
        return arguments.objects();
    }
}
