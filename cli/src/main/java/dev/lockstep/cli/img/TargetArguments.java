package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The options that describe the target of a copy.
final class TargetArguments {
    /// The only compressed VMDK subformat.
    private static final Text STREAM = new Text("streamOptimized");

    @Option(
            names = {"-O", "--target-format"},
            paramLabel = "FMT",
            description = "The target's format, as for 'create'. Default: raw.")
    private @Nullable String format;

    @Option(
            names = {"-o", "--target-options"},
            paramLabel = "OPTIONS",
            description = "Options of the target's format, as for 'create'; '-o help' lists them.")
    private List<String> options = List.of();

    @Option(
            names = {"-B", "-b", "--backing"},
            paramLabel = "FILE",
            description = "The target's backing file. It must have the same contents as the source's backing file, "
                    + "because only the data above that is copied.")
    private @Nullable String backing;

    @Option(
            names = {"-F", "--backing-format"},
            paramLabel = "FMT",
            description = "The backing file's format.")
    private @Nullable String backingFormat;

    @Option(
            names = {"-n", "--no-create"},
            description = "Write into an existing target instead of creating it.")
    private boolean existing;

    @Option(names = "--target-image-opts", description = "With -n: the target is a list of options.")
    private boolean dotted;

    @Option(names = "--target-is-zero", description = "With -n: assume that the target reads as zeroes.")
    private boolean zero;

    @Option(
            names = {"-t", "--target-cache"},
            paramLabel = "CACHE",
            description = "The target's cache mode. Default: unsafe, which is fast but loses the copy if the host "
                    + "crashes before writing it back.")
    private String cache = "unsafe";

    boolean hasBacking() throws BlockException {
        return backing != null || NewImage.parse(options).find("backing_file") != null;
    }

    ImageSpec spec(String file) throws BlockException {
        if (dotted && !existing) {
            throw new BlockException(Kind.INVALID, "--target-image-opts requires -n");
        }
        if (zero && !existing) {
            throw new BlockException(Kind.INVALID, "--target-is-zero requires -n");
        }
        if (existing && !options.isEmpty()) {
            throw new BlockException(
                    Kind.INVALID, "-o has no effect with -n, which creates no image. Omit one of them");
        }
        return new ImageSpec(file, dotted ? null : formatName(), dotted);
    }

    /// Returns whether the target can be compressed. An existing target is checked when it is opened.
    boolean isCompressible() throws BlockException {
        Object subformat = NewImage.parse(options).find("subformat");
        return existing || formatName().equals("qcow2") || STREAM.equals(subformat);
    }

    /// Returns whether the user asked for the format's options instead of a copy.
    boolean isHelp() throws BlockException {
        return NewImage.isHelp(options);
    }

    String formatName() {
        return format == null ? "raw" : format;
    }

    /// Opens the target, creating it if necessary.
    ///
    /// @param bytes the required size
    /// @param needed the files of the sources
    Target prepare(ImageSpec spec, long bytes, NeededFiles needed, Interruption interruption) throws IOException {
        if (existing) {
            OpenImage opened = Images.openToWrite(spec, cache);
            try {
                needed.requireNoneIn(opened.graph(), opened.image(), false);
            } catch (BlockException e) {
                try (opened) {
                    throw e;
                }
            }
            return Target.existing(opened, zero);
        }
        NewImage image = NewImage.of(
                new NewImage.Request(formatName(), options, bytes, backing, backingFormat),
                new NewBacking(spec.text(), false, spec.objects(), needed));
        return Target.make(image, spec, cache, !hasBacking(), needed, interruption);
    }
}
