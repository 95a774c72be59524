package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.cli.img.Target.Filling;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OverwrittenData;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The options that describe the target of a copy.
final class TargetArguments {
    /// The only compressed VMDK subformat.
    private static final Text STREAM = new Text("streamOptimized");

    /// The remedy for a plain copy of an encrypted disk.
    private static final String KEEP_ENCRYPTION =
            "Pass -O qcow2 -o encrypt.format=luks,encrypt.key-secret=ID to encrypt it, or --decrypt to allow that";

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
            description =
                    "The target's cache mode. Default: writeback. With unsafe, the command does not wait until the "
                            + "copy is durable.")
    private String cache = "writeback";

    @Mixin
    private OverwriteArguments overwrite = new OverwriteArguments();

    @Option(names = "--decrypt", description = "Allow the data of an encrypted disk to be stored as plain text.")
    private boolean decrypt;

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

    /// What a conversion copies.
    ///
    /// @param images the images whose encryption the target must keep
    /// @param needed the files of all sources
    /// @param topOnly whether the data of the backing images is left out
    record Source(Gate disk, List<Node> images, NeededFiles needed, boolean topOnly) {}

    /// Opens or creates the target, fills it, and makes it durable.
    void write(ImageSpec spec, Source source, Interruption interruption, Filling filling)
            throws IOException, InterruptedException {
        if (existing) {
            NamedImage.checkTarget(spec);
            Target.fill(
                    Images.openToWrite(spec, cache),
                    zero,
                    /* isPreallocated= */ false,
                    target -> {
                        checkExisting(source, target);
                        filling.fill(target);
                    });
            return;
        }
        NewImage image = NewImage.of(
                new NewImage.Request(formatName(), options, source.disk().size(), backing, backingFormat),
                new NewBacking(spec.text(), false, spec.objects(), source.needed()));
        if (!decrypt && !image.isEncrypted()) {
            for (Node each : source.images()) {
                EncryptionRule.checkPlainTarget(each, spec.text(), KEEP_ENCRYPTION);
            }
        }
        new NewTarget(image, spec, cache, hasBacking(), source.needed())
                .write(source.disk(), overwrite, interruption, filling);
    }

    private void checkExisting(Source source, Target target) throws IOException {
        Node image = target.image().image();
        source.needed().requireNoneIn(target.image().graph(), image, false);
        if (!decrypt) {
            for (Node each : source.images()) {
                EncryptionRule.check(each, image, EncryptionRule.DECRYPT_OPTION);
            }
        }
    }

    /// Checks that the copy destroys no data of an existing target, and records that its content is replaced. It is
    /// the last step before the first write.
    void beginOverwrite(ImageSpec spec, Source source, Target target, Interruption interruption) throws IOException {
        if (existing) {
            requireNoLoss(overwrite.check(interruption), spec.text(), source, target);
            NamedImage.check(spec, Use.OVERWRITE);
        }
    }

    private static void requireNoLoss(BlankCheck check, String name, Source source, Target target) throws IOException {
        Gate disk = source.disk();
        OverwrittenData overwritten = new OverwrittenData(target.image().image(), target.gate(), disk);
        if (!source.topOnly()) {
            overwritten.requireNone(check, name, 0, disk.size());
        } else {
            for (long at = 0; at < disk.size(); ) {
                for (Extent extent : disk.extents(at, disk.size() - at)) {
                    if (extent.depth() == 1) {
                        overwritten.requireNone(check, name, at, extent.end());
                    }
                    at = extent.end();
                }
            }
        }
    }
}
