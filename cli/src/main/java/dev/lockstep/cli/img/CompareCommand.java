package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.ZeroSearch;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import java.io.IOException;
import java.util.OptionalLong;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;

/// `lockstep img compare`.
@Command(
        name = "compare",
        description = {
            "Compare the contents of two images of any format.",
            "",
            "Images of different sizes are identical if the extra part reads as zeroes. -f is the format of FILE1, and -F that of FILE2.",
            "",
            "Exit status: 0 if they are "
                    + "identical, 1 if they differ, 2 if one cannot be opened, 4 if one cannot be read."
        },
        footer = {"", "Example:", "  lockstep img compare -f raw a.raw -F qcow2 b.qcow2"})
final class CompareCommand implements Callable<Integer> {
    private static final int EQUAL = 0;
    private static final int DIFFERENT = 1;
    private static final int NOT_OPENED = 2;
    private static final int NOT_READ = 4;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Mixin
    private ImageArguments image = new ImageArguments();

    @Option(names = "--a-format", paramLabel = "FMT", description = "An alias of -f.")
    void setFirstFormat(@Nullable String format) {
        image.setFormat(format);
    }

    @Option(
            names = {"-F", "--b-format"},
            paramLabel = "FMT",
            description = "The second image's format. Default: raw for *.raw, or else detected.")
    private @Nullable String secondFormat;

    @Option(
            names = {"-T", "--cache"},
            paramLabel = "CACHE",
            description = "The cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(
            names = {"-s", "--strict"},
            description = "Strict mode: also compare sizes and allocation.")
    private boolean strict;

    @Option(
            names = {"-p", "--progress"},
            description = "Show progress.")
    private boolean progress;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print nothing; use the exit status.")
    private boolean quiet;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the images even if another process is writing to them.")
    private boolean forceShare;

    @Parameters(index = "0", paramLabel = "FILE1", description = "The first image.")
    @SuppressWarnings("NullAway.Init")
    private String first;

    @Parameters(index = "1", paramLabel = "FILE2", description = "The second image.")
    @SuppressWarnings("NullAway.Init")
    private String second;

    @Override
    public Integer call() throws IOException {
        NamedImage.checkCompared(image.spec(first), image.spec(second, secondFormat));
        try (OpenImage left = Images.openToRead(image.spec(first), cache, forceShare)) {
            try (OpenImage right = Images.openToRead(image.spec(second, secondFormat), cache, forceShare)) {
                return compare(left, right);
            }
        } catch (Unreadable e) {
            return reportFailure(e, NOT_READ);
        } catch (IOException e) {
            return reportFailure(e, NOT_OPENED);
        }
    }

    /// A read error after both images were opened.
    private static final class Unreadable extends IOException {
        private static final long serialVersionUID = 1L;

        Unreadable(IOException cause) {
            super(cause.getMessage(), cause);
        }
    }

    private int reportFailure(IOException e, int status) {
        System.err.println(spec.qualifiedName() + ": " + e.getMessage());
        return status;
    }

    private int compare(OpenImage leftImage, OpenImage rightImage) throws Unreadable {
        Gate left = leftImage.connect(true);
        Gate right = rightImage.connect(true);
        if (strict && left.size() != right.size()) {
            return printResult(DIFFERENT, "Strict mode: Image size mismatch!");
        }
        try {
            OptionalLong allocation = strict
                    ? Allocation.difference(left, BackingLayers.of(leftImage), right, BackingLayers.of(rightImage))
                    : OptionalLong.empty();
            OptionalLong content = contentDifference(left, right);
            if (allocation.isPresent() && allocation.getAsLong() <= content.orElse(Long.MAX_VALUE)) {
                return printResult(
                        DIFFERENT, "Strict mode: Offset %d block status mismatch!".formatted(allocation.getAsLong()));
            }
            long common = Math.min(left.size(), right.size());
            if (left.size() != right.size() && content.orElse(common) >= common && !quiet) {
                System.out.println("Warning: Image size mismatch!");
            }
            // qemu-img reports the sector of a mismatch.
            return content.isPresent()
                    ? printResult(
                            DIFFERENT, "Content mismatch at offset %d!".formatted(content.getAsLong() & -SECTOR_BYTES))
                    : printResult(EQUAL, "Images are identical.");
        } catch (IOException e) {
            throw new Unreadable(e);
        }
    }

    private OptionalLong contentDifference(Gate left, Gate right) throws IOException {
        long common = Math.min(left.size(), right.size());
        long total = Math.max(left.size(), right.size());
        Gate longer = left.size() == total ? left : right;
        Comparison comparison = new Comparison(left, right, common, CopyOptions.DEFAULT);
        ZeroSearch tail = new ZeroSearch(longer, common, total, CopyOptions.DEFAULT);
        try (CopyProgress reporting =
                PercentProgress.start(progress && !quiet, () -> comparison.doneBytes() + tail.doneBytes(), total)) {
            OptionalLong differing = comparison.run();
            if (differing.isEmpty()) {
                differing = tail.run();
            }
            reporting.complete();
            return differing;
        }
    }

    private int printResult(int status, String sentence) {
        if (!quiet) {
            System.out.println(sentence);
        }
        return status;
    }
}
