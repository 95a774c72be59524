package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep img measure`.
@Command(
        name = "measure",
        description = {
            "Calculate the file size of a new image, empty or converted from FILE: initially, and when "
                    + "fully allocated.",
            "",
            "The result is an upper bound."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img measure -O qcow2 --size 20G",
            "  lockstep img measure -O qcow2 --output=json disk.raw"
        })
final class MeasureCommand implements Callable<Integer> {
    @Mixin
    private ImageArguments image = new ImageArguments();

    @Option(names = "--output", paramLabel = "FORM", description = "human (the default) or json.")
    private OutputForm output = OutputForm.HUMAN;

    @Option(
            names = {"-O", "--target-format"},
            paramLabel = "FMT",
            description = "The new image's format: qcow2, luks or raw (the default).")
    private String format = "raw";

    @Option(names = "-o", paramLabel = "OPTIONS", description = "Options of the new image's format, as for 'create'.")
    private List<String> options = List.of();

    @Option(
            names = {"-s", "--size"},
            paramLabel = "SIZE",
            description = "The virtual size of an empty image.")
    private @Nullable String size;

    @Option(
            names = {"-l", "--snapshot"},
            paramLabel = "SNAPSHOT",
            description = "Measure an internal snapshot of FILE.")
    private @Nullable String snapshot;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open FILE even if another process is writing to it.")
    private boolean forceShare;

    @Parameters(index = "0", arity = "0..1", paramLabel = "FILE", description = "The image to be converted.")
    private @Nullable String file;

    @Override
    public Integer call() throws IOException {
        if ((size == null) == (file == null)) {
            throw new BlockException(Kind.INVALID, "pass either --size SIZE or one FILE");
        }
        print(file == null ? Measure.of(null, target(Numbers.bytes("--size", String.valueOf(size)))) : ofCopy(file));
        return 0;
    }

    private Measure ofCopy(String source) throws IOException {
        try (OpenImage opened = Images.openToRead(image.spec(source), snapshot, "writeback", forceShare)) {
            long bytes = opened.image().device().size();
            return Measure.of(opened, target(bytes));
        }
    }

    /// Does not open the backing file.
    private NewImage target(long bytes) throws IOException {
        return NewImage.of(
                new NewImage.Request(format, options, bytes, null, null),
                new NewBacking("measured", true, image.objects(), new NeededFiles()));
    }

    private void print(Measure measure) {
        if (output == OutputForm.JSON) {
            ObjectNode json = Json.object();
            if (measure.bitmaps() >= 0) {
                json.put("bitmaps", measure.bitmaps());
            }
            json.put("required", measure.required());
            json.put("fully-allocated", measure.fullyAllocated());
            System.out.print(JsonOutput.of(json));
            return;
        }
        System.out.println("required size: " + measure.required());
        System.out.println("fully allocated size: " + measure.fullyAllocated());
        if (measure.bitmaps() >= 0) {
            System.out.println("bitmaps size: " + measure.bitmaps());
        }
    }
}
