package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.concat.Concatenation;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.img.TargetArguments.Source;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep img convert`.
@Command(
        name = "convert",
        description = {
            "Copy an image, optionally to another format.",
            "",
            "Holes in the source are not read, and zeroes are not written. Several sources are "
                    + "concatenated. A target that contains data needs --force. The copy is durable when the command "
                    + "succeeds. If it fails or is interrupted, a new file is deleted, and an old one is unchanged."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img convert -O qcow2 -c -p disk.raw small.qcow2",
            "  lockstep img convert -f qcow2 -O raw -n disk.qcow2 nbd://host/disk"
        })
final class ConvertCommand implements Callable<Integer> {
    @Mixin
    private ImageArguments image = new ImageArguments();

    @Option(names = "--source-format", paramLabel = "FMT", description = "An alias of -f.")
    void setSourceFormat(@Nullable String format) {
        image.setFormat(format);
    }

    @Mixin
    private TargetArguments target = new TargetArguments();

    @Mixin
    private CopyArguments copying = new CopyArguments();

    @Option(
            names = {"-T", "--source-cache"},
            paramLabel = "CACHE",
            description = "The sources' cache mode. Default: writeback.")
    private String sourceCache = "writeback";

    @Option(
            names = {"-l", "--source-snapshot"},
            paramLabel = "SNAPSHOT",
            description =
                    "Copy an internal snapshot of the source: its ID or name, or snapshot.id=ID,snapshot.name=NAME.")
    private @Nullable String snapshot;

    @Option(names = "--bitmaps", description = "Copy the source's dirty bitmaps as well.")
    private boolean withBitmaps;

    @Option(names = "--skip-broken-bitmaps", description = "With --bitmaps: skip inconsistent bitmaps.")
    private boolean skipBroken;

    @Mixin
    private ProgressOptions reporting = new ProgressOptions();

    @Option(
            names = {"-U", "--force-share"},
            description =
                    "Open the sources even if another process is writing to them. The copy may then be inconsistent.")
    private boolean forceShare;

    @Parameters(arity = "0..*", paramLabel = "FILE", description = "The sources, followed by the target.")
    private List<String> files = List.of();

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (target.isHelp()) {
            System.out.print(NewImage.help(target.formatName()));
            return 0;
        }
        try (Interruption interruption = new Interruption()) {
            convert(interruption);
        }
        return 0;
    }

    private void convert(Interruption interruption) throws IOException, InterruptedException {
        checkArguments();
        List<OpenImage> sources = new ArrayList<>();
        try {
            NeededFiles needed = new NeededFiles();
            List<Gate> gates = new ArrayList<>();
            for (String file : files.subList(0, files.size() - 1)) {
                NamedImage.check(image.spec(file), Use.READ);
                OpenImage opened = Images.openToRead(image.spec(file), snapshot, sourceCache, forceShare);
                sources.add(opened);
                // Another process may be extending the files of a shared image.
                if (!forceShare) {
                    copying.requireComplete(opened);
                }
                needed.add(opened.graph(), opened.image());
                gates.add(opened.connect(true));
            }
            Gate source = gates.size() == 1 ? gates.getFirst() : new Gate(new Concatenation(gates));
            BitmapCopy bitmaps = withBitmaps ? BitmapCopy.of(sources.getFirst(), skipBroken) : BitmapCopy.NONE;
            // Ranges that are unallocated in the source's whole chain are zeroes, and must hide the target's
            // backing file.
            boolean topOnly =
                    target.hasBacking() && sources.getFirst().image().children().containsKey("backing");
            List<Node> images = sources.stream().map(OpenImage::image).toList();
            Source copied = new Source(copying.source(source, reporting.quiet()), images, needed, topOnly);
            ImageSpec spec = target.spec(files.getLast()).with(image.objects());
            target.write(spec, copied, interruption, made -> fill(made, spec, copied, bitmaps, interruption));
        } finally {
            for (OpenImage opened : sources) {
                opened.close();
            }
        }
    }

    private void checkArguments() throws BlockException {
        if (files.size() < 2) {
            throw new BlockException(Kind.INVALID, "a source and a target are required");
        }
        if (files.size() > 2 && (snapshot != null || withBitmaps)) {
            throw new BlockException(Kind.INVALID, "-l and --bitmaps allow only one source");
        }
        if (skipBroken && !withBitmaps) {
            throw new BlockException(Kind.INVALID, "--skip-broken-bitmaps requires --bitmaps");
        }
        if (files.size() > 2 && target.hasBacking()) {
            throw new BlockException(Kind.INVALID, "-B cannot be used with several sources");
        }
        copying.check(target.isCompressible());
    }

    private void fill(Target made, ImageSpec spec, Source source, BitmapCopy bitmaps, Interruption interruption)
            throws IOException {
        String file = files.getLast();
        long bytes = source.disk().size();
        // Unlike the check of the target's storage, this also rejects a part of a shared source's file.
        String user = forceShare ? source.needed().userOf(made.image().image().filename()) : null;
        if (user != null) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot write to %s: it holds data of the source %s. Choose another target".formatted(file, user));
        }
        CopyOptions options = made.adapt(copying.options(made.gate()), source.topOnly());
        if (made.gate().size() < bytes) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s has %d bytes, fewer than the %d to be copied"
                            .formatted(file, made.gate().size(), bytes));
        }
        BitmapCopy.To to = bitmaps.to(made.image());
        target.beginOverwrite(spec, source, made, interruption);
        DeviceCopy copy =
                new DeviceCopy(source.disk(), copying.sink(made.gate(), options), bytes, options, made.writeBehind());
        try (CopyProgress shown = PercentProgress.start(reporting.progress(), copy::doneBytes, bytes)) {
            interruption.run(copy);
            shown.complete();
        }
        to.run();
    }
}
