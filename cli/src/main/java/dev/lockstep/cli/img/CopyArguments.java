package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.salvage.SalvageDevice;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.Rate;
import dev.lockstep.block.filter.throttle.ThrottleDevice;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.image.OpenImage;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The options that control how data is copied to a new image.
final class CopyArguments {
    private static final int WORKERS_MAX = 16;

    private static final int SPARSE_BYTES_MAX = 16 << 20;

    @Option(
            names = {"-c", "--compress"},
            description = "Compress the target, using all cores. Later writes to it are not compressed.")
    private boolean compress;

    @Option(
            names = {"-S", "--sparse-size"},
            paramLabel = "SIZE",
            description = "The minimum run of zero bytes that is left unallocated. Default: 4k. With 0, everything is "
                    + "copied and the target is fully allocated.")
    private @Nullable String sparse;

    @Option(
            names = {"-m", "--parallel"},
            paramLabel = "N",
            description = "The number of requests in flight, 1 to 16. Default: 16.")
    private int workers = CopyOptions.WORKERS_DEFAULT;

    @Option(
            names = {"-W", "--oob-writes"},
            description = "Allow out-of-order writes to the target, which is slightly faster.")
    private boolean anyOrder;

    @Option(
            names = {"-C", "--copy-range-offloading"},
            description = "Accepted for compatibility; copy offloading is not used. Not with -c, -S or --salvage.")
    private boolean offload;

    @Option(
            names = {"-r", "--rate"},
            paramLabel = "RATE",
            description = "Limit reads to this many bytes per second: a number with k, M, G or T.")
    private @Nullable String rate;

    @Option(
            names = "--salvage",
            description = "Write zeroes for unreadable parts of the sources, and report them on standard error.")
    private boolean salvage;

    /// Wraps the source according to the options.
    ///
    /// @param quiet whether to suppress warnings about unreadable data
    Gate source(Gate source, boolean quiet) throws BlockException {
        if (offload && (compress || sparse != null || salvage)) {
            throw new BlockException(Kind.INVALID, "-C cannot be combined with -c, -S or --salvage");
        }
        Gate read = source;
        if (rate != null) {
            read = new Gate(new ThrottleDevice(read, new ThrottleGroup(limits(rate))));
        }
        if (salvage) {
            read = new Gate(new SalvageDevice(read, quiet ? _ -> {} : CopyArguments::warn));
        }
        return read;
    }

    /// Fails if a source's files are cut off, unless `--salvage` is given.
    void requireComplete(OpenImage source) throws BlockException {
        if (!salvage) {
            OpenImage.requireComplete(source.graph(), source.image(), Long.MAX_VALUE);
        }
    }

    private static Limits limits(String rate) throws BlockException {
        long perSecond = Numbers.bytes("-r", rate);
        if (perSecond == 0 || perSecond > Rate.MAX) {
            throw new BlockException(Kind.INVALID, "-r %s: the rate must be from 1 to 900T".formatted(rate));
        }
        Rate bytes = new Rate(perSecond, 0, 1);
        return new Limits(Limits.Split.UNLIMITED, new Limits.Split(bytes, Rate.UNLIMITED, Rate.UNLIMITED), 0);
    }

    private static void warn(String loss) {
        System.err.println("lockstep img convert: warning: " + loss);
    }

    /// Validates the options before the target is modified.
    ///
    /// @param compressible whether the target's format supports compression
    void check(boolean compressible) throws BlockException {
        if (workers < 1 || workers > WORKERS_MAX) {
            throw new BlockException(Kind.INVALID, "-m %d: the value must be from 1 to 16".formatted(workers));
        }
        int _ = sparseBytes();
        if (compress && !compressible) {
            throw noCompression();
        }
    }

    private static BlockException noCompression() {
        return new BlockException(
                Kind.UNSUPPORTED,
                "-c: only qcow2 images without encryption, and VMDKs with -o subformat=streamOptimized, can "
                        + "be compressed");
    }

    /// Returns the copy options for a target.
    CopyOptions options(Gate target) throws BlockException {
        int unit = unit(target);
        int sparseBytes = sparseBytes();
        return new CopyOptions(
                Math.max(CopyOptions.REQUEST_BYTES_DEFAULT, unit),
                workers,
                unit > 0 ? unit : sparseBytes,
                Math.max(1, unit),
                sparseBytes > 0,
                false,
                false,
                false,
                anyOrder);
    }

    /// Returns the sink that writes to a target.
    Sink sink(Gate target, CopyOptions options) {
        return compress ? Sink.compressing(target, options) : Sink.of(target, options);
    }

    private int unit(Gate target) throws BlockException {
        if (!compress) {
            return 0;
        }
        int unit = target.compressedUnit();
        if (unit == 0) {
            throw noCompression();
        }
        return unit;
    }

    private int sparseBytes() throws BlockException {
        if (sparse == null) {
            return CopyOptions.SPARSE_BYTES_DEFAULT;
        }
        long bytes = Numbers.bytes("-S", sparse);
        if (bytes > SPARSE_BYTES_MAX || bytes % SECTOR_BYTES != 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "-S %s: the value must be a multiple of 512 up to %d, or 0 to copy everything"
                            .formatted(sparse, SPARSE_BYTES_MAX));
        }
        return (int) bytes;
    }
}
