package dev.lockstep.cli.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.AttachedValue;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.copy.CopyPlace.Opened;
import dev.lockstep.cli.img.Interruption;
import dev.lockstep.cli.img.OverwriteArguments;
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
                    + " destination. A destination file, or a quorum of files, is created or replaced. Any other destination must be at"
                    + " least as large as the source, and keeps its data beyond the source's size.",
            "",
            "A destination that contains other data needs --force. The copy is durable when the command succeeds."
                    + " On an error it exits with status 1: a new file is deleted, an old one is unchanged, and any"
                    + " other destination is incomplete."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep copy nbd://server/disk local.raw            back up an export",
            "  lockstep copy -p local.raw nbd+unix:///?socket=/s    show a progress bar",
            "  lockstep copy --verify nbd://a nbd://b               copy, then compare",
            "  lockstep copy nbd://server - | zstd > disk.zst       through a pipe",
            "  lockstep copy [ nbdkit curl URL ] local.raw          start a server for the copy"
        })
public final class CopyCommand implements Callable<Integer> {
    @Mixin
    private CopyTuning tuning = new CopyTuning();

    @Mixin
    private OverwriteArguments overwrite = new OverwriteArguments();

    @Option(
            names = "--flush",
            description = "Flush the destination, so that the copy survives a power failure. This is the default.")
    private boolean flushes;

    @Option(
            names = "--no-flush",
            description =
                    "Do not wait until the copy is durable. A block device, and a server that this command starts, are flushed anyway.")
    private boolean noFlush;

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
        boolean flush = !noFlush || flushes || verify || CopyPlace.needsFlush(redirected(target, 1));
        if (target instanceof CopyPlace.Stream stream) {
            new CopyStreams(options, progress, flush).write(source, stream);
            return 0;
        }
        try (Interruption interruption = new Interruption()) {
            int connections = source instanceof CopyPlace.Stream ? 1 : tuning.connections();
            Destination destination = new Destination(target, targetText, flush, connections, overwrite, interruption);
            if (source instanceof CopyPlace.Stream stream) {
                new CopyStreams(options, progress, flush).read(stream, destination);
            } else {
                try (Opened opened = CopyPlace.openSource(source, connections)) {
                    destination.write(opened, open -> copy(opened, destination, open, options));
                }
            }
        }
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

    private void copy(Opened source, Destination destination, Destination.Open target, CopyOptions given)
            throws IOException, InterruptedException {
        CopyOptions options = target.isNew() && !given.allocate() ? given.withTargetIsZero() : given;
        long length = source.length();
        DeviceCopy copy =
                new DeviceCopy(source.gate(), Sink.of(target.gate(), options), length, options, target.control());
        try (CopyProgress reporter = CopyProgress.start(progress, copy::doneBytes, length)) {
            destination.interruption().run(copy);
            target.setExactLength(length);
            if (destination.flush()) {
                target.gate().flush();
            }
            reporter.complete();
        }
        if (verify) {
            Comparison comparison =
                    new Comparison(source.gate(), Gate.readOnly(new UncachedReads(target.gate())), length, options);
            OptionalLong differing = comparison.run();
            if (differing.isPresent()) {
                throw new IOException("%s differs from %s at offset %d"
                        .formatted(destination.name(), ServerPlace.unfold(sourceText), differing.getAsLong()));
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
}
