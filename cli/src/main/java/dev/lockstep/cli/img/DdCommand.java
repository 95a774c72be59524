package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep img dd`.
@Command(
        name = "dd",
        description = {
            "Copy part of an image to a new image, with the operands of dd.",
            "",
            "The operands are if=FILE, of=FILE, bs=SIZE (default: 512), skip=BLOCKS (default: 0) and "
                    + "count=BLOCKS (default: all). As in qemu-img, count includes the skipped blocks. Zeroes take "
                    + "no space in the new image. The output is checked, replaced and flushed as with 'convert'."
        },
        footer = {"", "Example:", "  lockstep img dd -O qcow2 bs=1M skip=1 if=disk.raw of=disk.qcow2"})
final class DdCommand implements Callable<Integer> {
    private static final Set<String> OPERANDS = Set.of("if", "of", "bs", "skip", "count");
    private static final String BLOCK_BYTES_DEFAULT = "512";

    @Mixin
    private ImageArguments image = new ImageArguments();

    @Option(
            names = {"-O", "--output-format"},
            paramLabel = "FMT",
            description = "The new image's format, as for 'create'. Default: raw.")
    private String format = "raw";

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the input even if another process is writing to it.")
    private boolean forceShare;

    @Mixin
    private OverwriteArguments overwrite = new OverwriteArguments();

    @Option(names = "--no-flush", description = "Do not wait until the copy is durable.")
    private boolean noFlush;

    @Option(names = "--decrypt", description = "Allow the data of an encrypted disk to be stored as plain text.")
    private boolean decrypt;

    @Parameters(arity = "1..*", paramLabel = "OPERAND", description = "The operands, such as if=FILE.")
    private List<String> operands = List.of();

    /// The parsed operands. As in qemu-img, both `skip` and `count` are measured from the start of the
    /// input.
    private record Wanted(String input, String output, long blockBytes, long skip, long count) {
        /// Returns the offset of the first byte to copy.
        long start() {
            return saturated(skip);
        }

        /// Returns the offset after the last byte to copy.
        long end(long size) {
            return Math.min(size, saturated(count));
        }

        private long saturated(long blocks) {
            return blocks > Long.MAX_VALUE / blockBytes ? Long.MAX_VALUE : blocks * blockBytes;
        }
    }

    @Override
    public Integer call() throws IOException, InterruptedException {
        Wanted wanted = wanted();
        NamedImage.check(image.spec(wanted.input()), Use.READ);
        try (Interruption interruption = new Interruption();
                OpenImage input = Images.openToRead(image.spec(wanted.input()), "writeback", forceShare)) {
            if (!decrypt) {
                EncryptionRule.checkPlainTarget(input.image(), wanted.output(), EncryptionRule.DECRYPT_OPTION);
            }
            Gate gate = input.connect(true);
            long end = wanted.end(gate.size());
            if (wanted.start() > end) {
                System.err.println("lockstep img dd: %s: cannot skip to specified offset".formatted(wanted.input()));
            }
            if (!forceShare) {
                OpenImage.requireComplete(input.graph(), input.image(), end);
            }
            long start = Math.min(wanted.start(), end);
            Gate part = new Gate(RawDevice.window(gate, start, end - start));
            copy(part, wanted.output(), new NeededFiles().add(input.graph(), input.image()), interruption);
        }
        return 0;
    }

    private void copy(Gate part, String output, NeededFiles needed, Interruption interruption)
            throws IOException, InterruptedException {
        long bytes = part.size();
        ImageSpec spec = new ImageSpec(output, format, false, image.objects());
        NewImage.Request request = new NewImage.Request(format, List.of(), bytes, null, null);
        NewImage made = NewImage.of(request, new NewBacking(output, false, spec.objects(), needed));
        NewTarget created =
                new NewTarget(made, spec, noFlush ? "unsafe" : "writeback", /* hasBacking= */ false, needed);
        created.write(part, overwrite, interruption, target -> {
            CopyOptions options = target.adapt(CopyOptions.DEFAULT, false);
            interruption.run(
                    new DeviceCopy(part, Sink.of(target.gate(), options), bytes, options, target.writeBehind()));
        });
    }

    private Wanted wanted() throws BlockException {
        for (String operand : operands) {
            int equals = operand.indexOf('=');
            if (equals < 0 || !OPERANDS.contains(operand.substring(0, equals))) {
                throw new BlockException(
                        Kind.INVALID,
                        "unknown operand '%s'; the operands are if=, of=, bs=, skip= and count=".formatted(operand));
            }
        }
        String input = operand("if");
        String output = operand("of");
        if (input == null || output == null) {
            throw new BlockException(Kind.INVALID, "if=FILE and of=FILE are required");
        }
        String block = operand("bs");
        long blockBytes = Numbers.bytes("bs", block == null ? BLOCK_BYTES_DEFAULT : block);
        if (blockBytes < 1 || blockBytes > Integer.MAX_VALUE) {
            throw new BlockException(
                    Kind.INVALID, "bs=%s: the block size must be from 1 to 2147483647".formatted(block));
        }
        String skip = operand("skip");
        String count = operand("count");
        return new Wanted(
                input,
                output,
                blockBytes,
                skip == null ? 0 : Numbers.bytes("skip", skip),
                count == null ? Long.MAX_VALUE : Numbers.bytes("count", count));
    }

    /// The last occurrence of an operand wins.
    private @Nullable String operand(String name) {
        String found = null;
        for (String operand : operands) {
            found = operand.startsWith(name + "=") ? operand.substring(name.length() + 1) : found;
        }
        return found;
    }
}
