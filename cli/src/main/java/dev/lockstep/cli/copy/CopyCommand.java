package dev.lockstep.cli.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.AttachedValue;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.copy.CopyPlace.Opened;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.OptionalLong;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep copy`.
@Command(
        name = "copy",
        description = {
            "Copy a disk between NBD servers, files, block devices, quorums, GlusterFS, Ceph and pipes, or from an http or https URL. Accepts nbdcopy's options.",
            "",
            "Holes in the source are not read and zero blocks are not written; both read as zeroes at the"
                    + " destination. A destination file, or a quorum of files, is created or overwritten. Any other destination must be at"
                    + " least as large as the source, and keeps its data beyond the source's size.",
            "",
            "On any error the command prints a message and exits with status 1. The destination is then "
                    + "incomplete."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep copy nbd://server/disk local.raw            back up an export",
            "  lockstep copy -p local.raw nbd+unix:///?socket=/s    show a progress bar",
            "  lockstep copy --verify nbd://a nbd://b               flush, then compare",
            "  lockstep copy nbd://server - | zstd > disk.zst       through a pipe",
            "  lockstep copy [ nbdkit curl URL ] local.raw          start a server for the copy"
        })
public final class CopyCommand implements Callable<Integer> {
    @Mixin
    private CopyTuning tuning = new CopyTuning();

    @Option(
            names = "--flush",
            description = "Flush the destination before exiting, so that the copy survives a power failure.")
    private boolean flush;

    @Option(
            names = "--verify",
            description =
                    "Flush the destination, read it back past the local page cache, and fail at the first difference.")
    private boolean verify;

    @Option(
            names = {"-p", "--progress"},
            arity = "0..1",
            paramLabel = "FD",
            fallbackValue = CopyProgress.BAR,
            preprocessor = AttachedValue.class,
            description = "Show a progress bar on standard error, or write 'N/100' lines to the file descriptor FD.")
    private @Nullable String progress;

    @Parameters(
            index = "0",
            paramLabel = "SOURCE",
            description =
                    "An NBD URI, a file, a block device, quorum:..., - for standard input, or [ COMMAND ARGUMENT... ] to run "
                            + "a server for the duration of the copy.")
    @SuppressWarnings("NullAway.Init")
    private String sourceText;

    @Parameters(
            index = "1",
            paramLabel = "DESTINATION",
            description =
                    "An NBD URI, a file, a block device, quorum:..., - for standard output, [ COMMAND ARGUMENT... ], or null:"
                            + " to discard the data.")
    @SuppressWarnings("NullAway.Init")
    private String targetText;

    @Override
    public Integer call() throws IOException, InterruptedException {
        CopyOptions options = tuning.options();
        CopyProgress.check(progress);
        CopyPlace source = CopyPlace.parse(sourceText);
        CopyPlace target = CopyPlace.parse(targetText);
        check(source, target);
        NamedImage.check(sourceText, Use.READ);
        flush |= verify || CopyPlace.needsFlush(target);
        if (source instanceof CopyPlace.Stream || target instanceof CopyPlace.Stream) {
            new CopyStreams(options, progress, flush).run(source, target);
        } else {
            copy(source, target, options);
        }
        NamedImage.check(targetText, Use.OVERWRITE);
        return 0;
    }

    private void check(CopyPlace source, CopyPlace target) throws IOException {
        boolean stream = source instanceof CopyPlace.Stream || target instanceof CopyPlace.Stream;
        if (source instanceof CopyPlace.Nowhere) {
            throw new UsageError("null: can only be a destination; the source must be a URI, a file or -");
        }
        if (verify && (stream || target instanceof CopyPlace.Nowhere)) {
            throw new UsageError("--verify cannot read back a pipe or null:; omit --verify");
        }
        if (redirected(source, 0) instanceof CopyPlace.Local(Path from)
                && redirected(target, 1) instanceof CopyPlace.Local(Path to)
                && Files.exists(from)
                && NeededFiles.isSameFile(from.toString(), to.toString())) {
            throw new UsageError("%s and %s are the same file".formatted(sourceText, targetText));
        }
    }

    /// Resolves `-` to what a file descriptor is open on.
    private static CopyPlace redirected(CopyPlace place, int descriptor) throws IOException {
        return place instanceof CopyPlace.Stream stream && stream.isStandard()
                ? CopyPlace.parse("/proc/self/fd/" + descriptor)
                : place;
    }

    private void copy(CopyPlace from, CopyPlace to, CopyOptions options) throws IOException, InterruptedException {
        try (Opened source = CopyPlace.openSource(from, tuning.connections());
                Opened target = CopyPlace.openTarget(to, tuning.connections(), source.length(), source.files())) {
            if (target.length() < source.length()) {
                throw new IOException("%s has %d bytes and %s only %d: the destination must not be smaller"
                        .formatted(sourceName(), source.length(), targetName(), target.length()));
            }
            boolean zeroAlready = CopyPlace.isNew(to) && !options.allocate();
            run(source, target, zeroAlready ? options.withTargetIsZero() : options);
        }
    }

    private void run(Opened source, Opened target, CopyOptions options) throws IOException, InterruptedException {
        long length = source.length();
        DeviceCopy copy = new DeviceCopy(source.gate(), target.gate(), length, options);
        try (CopyProgress reporter = CopyProgress.start(progress, copy::doneBytes, length)) {
            try {
                copy.run();
                if (flush) {
                    target.gate().flush();
                }
            } catch (IOException e) {
                throw incomplete(targetName(), e);
            }
            if (reporter != null) {
                reporter.complete();
            }
        }
        if (verify) {
            Comparison comparison =
                    new Comparison(source.gate(), Gate.readOnly(new UncachedReads(target.gate())), length, options);
            OptionalLong differing = comparison.run();
            if (differing.isPresent()) {
                throw new IOException(
                        "%s differs from %s at offset %d".formatted(targetName(), sourceName(), differing.getAsLong()));
            }
        }
    }

    /// Reads what the drive holds.
    private static final class UncachedReads extends FilterDevice {
        UncachedReads(Gate disk) {
            super(disk);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            PageCache.bypassing(() -> child.read(offset, target));
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }
    }

    private String sourceName() {
        return ServerPlace.unfold(sourceText);
    }

    private String targetName() {
        return ServerPlace.unfold(targetText);
    }

    static IOException incomplete(String target, IOException e) {
        return new IOException("%s; %s is incomplete".formatted(e.getMessage(), target), e);
    }
}
