package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep img resize`.
@Command(
        name = "resize",
        description = {
            "Grow an image, or shrink it with --shrink. New space reads as zeroes.",
            "",
            "SIZE is the new size, or a difference that starts with + or -. Only raw, qcow2, QED and LUKS images can be resized; convert any other image first."
        },
        footer = {"", "Example:", "  lockstep img resize disk.qcow2 +10G"})
final class ResizeCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Option(names = "--shrink", description = "Confirm that the data past the new end is discarded.")
    private boolean shrink;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean quiet;

    @Option(
            names = "--preallocation",
            paramLabel = "MODE",
            description = "Preallocation of the new space: off (the default), metadata, falloc or full.")
    private String preallocation = "off";

    @Parameters(index = "1", paramLabel = "SIZE", description = "The new size.")
    @SuppressWarnings("NullAway.Init")
    private String size;

    @Override
    public Integer call() throws IOException {
        Preallocation how = NewLength.preallocation(preallocation);
        ImageSpec spec = image.spec();
        NamedImage.check(spec, shrink ? Use.WRITE : Use.GROW);
        // Growing a raw disk on GlusterFS or Ceph does not harm its other clients.
        Registry drivers = !shrink && "raw".equals(spec.format()) ? Drivers.all(spec.objects()) : Images.drivers(spec);
        try (OpenImage opened =
                OpenImage.open(Images.tree(spec, null), Images.inherited(false, "writeback", false), drivers)) {
            opened.warnOfGuesses();
            Gate gate = opened.connect(false);
            long bytes = target(gate.size());
            if (bytes < gate.size() && !shrink) {
                throw new BlockException(
                        Kind.INVALID,
                        "%s has %d bytes and would lose the data past %d; pass --shrink to confirm"
                                .formatted(image.name(), gate.size(), bytes));
            }
            new NewLength(bytes, how).apply(spec, opened, gate);
        }
        if (!quiet) {
            System.out.println("Image resized.");
        }
        return 0;
    }

    /// Returns the new size.
    private long target(long before) throws BlockException {
        boolean relative = size.startsWith("+") || size.startsWith("-");
        long bytes = Numbers.bytes("SIZE", relative ? size.substring(1) : size);
        long result = bytes;
        if (relative) {
            result = size.startsWith("+") ? before + bytes : before - bytes;
        }
        if (result <= 0) {
            throw new BlockException(Kind.INVALID, "SIZE '%s' results in an invalid size".formatted(size));
        }
        return result;
    }
}
