package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.compress.CompressDevice;
import dev.lockstep.block.filter.copyonread.CopyOnReadDevice;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.http.HttpFile;
import dev.lockstep.block.job.RebaseJob;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.OriginRecord;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep img rebase`.
@Command(
        name = "rebase",
        description = {
            "Change an image's backing file.",
            "",
            "The disk's contents stay the same: where the two backing files differ, the old data is first"
                    + " copied into the image. With -u only the recorded name changes; use this after moving a "
                    + "backing file."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img rebase -b base.qcow2 -F qcow2 disk.qcow2",
            "  lockstep img rebase -b '' disk.qcow2",
            "  lockstep img rebase -u -b /new/place/base.qcow2 -F qcow2 disk.qcow2"
        })
final class RebaseCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Option(
            names = {"-b", "--backing"},
            paramLabel = "BACKING",
            description = "The new backing file, relative to the image's directory. '' makes the image standalone.")
    private @Nullable String backing;

    @Option(
            names = {"-F", "--backing-format"},
            paramLabel = "FMT",
            description = "The new backing file's format.")
    private @Nullable String backingFormat;

    @Option(
            names = {"-u", "--backing-unsafe"},
            description = "Change only the recorded name, without opening either backing file.")
    private boolean unsafe;

    @Option(
            names = {"-t", "--cache"},
            paramLabel = "CACHE",
            description = "The image's cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(
            names = {"-T", "--backing-cache"},
            paramLabel = "CACHE",
            description = "The new backing file's cache mode. Default: writeback.")
    private String sourceCache = "writeback";

    @Option(
            names = {"-c", "--compress"},
            description = "Compress the data that is copied into the image (qcow2 only).")
    private boolean compress;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the new backing file even if another process is writing to it.")
    private boolean forceShare;

    @Option(names = "--decrypt", description = "Allow the data of an encrypted disk to be stored as plain text.")
    private boolean decrypt;

    @Mixin
    private ProgressOptions reporting = new ProgressOptions();

    private List<HttpFile> sources = List.of();

    @Override
    public Integer call() throws IOException {
        if (backing == null && !unsafe) {
            throw new BlockException(Kind.INVALID, "Must specify backing file (-b) or use unsafe mode (-u)");
        }
        if (compress && unsafe) {
            throw new BlockException(Kind.INVALID, "cannot use -c with -u, which copies no data. Omit one of them");
        }
        checkFormat();
        ImageSpec spec = image.spec();
        NamedImage.check(spec, Use.MAINTAIN);
        try (OpenImage opened = unsafe ? Images.openAlone(spec, cache) : Images.openToResize(spec, cache)) {
            opened.warnOfGuesses();
            if (!(opened.image().bare() instanceof Layer layer)) {
                throw refused("Operation not supported");
            }
            if (name() != null
                    && layer instanceof Qcow2Device qcow2
                    && qcow2.header().has(Feature.RAW_EXTERNAL)) {
                throw refused("an image with data_file_raw=on cannot have one");
            }
            if (!unsafe) {
                if (!decrypt) {
                    EncryptionRule.check(opened.image(), opened.image(), EncryptionRule.DECRYPT_OPTION);
                }
                OpenImage.requireComplete(opened.graph(), opened.image(), Long.MAX_VALUE);
                Gate gate = opened.connect(false);
                copy(opened.image(), compress ? new Gate(new CompressDevice(gate)) : gate);
                if (name() == null && layer instanceof BufferOverlay) {
                    // The data file becomes a raw image, so it needs the zeroes too.
                    new CopyOnReadDevice(gate).fetch(0, gate.size());
                    gate.flush();
                }
            }
            try (CopyProgress shown = PercentProgress.start(reporting.progress() && unsafe, () -> 0, 0)) {
                OverlayRecords.changeBacking(
                        opened.graph(), opened.image(), name(), name() == null ? null : backingFormat);
                if (unsafe) {
                    OriginRecord.rename(opened.image(), ImageText::parse, backing == null ? "" : backing);
                } else {
                    OriginRecord.replace(opened.image(), sources);
                }
                shown.complete();
            }
        }
        return 0;
    }

    private @Nullable String name() {
        return backing == null || backing.isEmpty() ? null : backing;
    }

    private void checkFormat() throws BlockException {
        if (name() != null && backingFormat == null) {
            throw refused("backing format must be specified");
        }
        if (backing == null && backingFormat != null) {
            throw new BlockException(
                    Kind.INVALID, "cannot use -F without -b. Name the backing file, or pass -b '' to remove it");
        }
        if (backingFormat != null && !backingFormat.equals("raw") && !Formats.isFormat(backingFormat)) {
            throw new BlockException(Kind.INVALID, "Invalid format name: '%s'".formatted(backingFormat));
        }
    }

    private BlockException refused(String why) {
        return new BlockException(
                Kind.INVALID, "Could not change the backing file to '%s': %s".formatted(backing, why));
    }

    private void copy(Node top, Gate gate) throws IOException {
        String name = name();
        if (name == null) {
            Images.requireSnapshotsUnchanged(image.spec(), top, null);
            JobRun.run(new RebaseJob(gate, null), reporting.progress());
            return;
        }
        ImageSpec below =
                new ImageSpec(ImageName.relativeTo(top.filename(), name), backingFormat, false, image.objects());
        try (OpenImage opened = Images.openAsBacking(below, sourceCache, forceShare)) {
            if (new NeededFiles().add(opened.graph(), opened.image()).userOf(top.filename()) != null) {
                throw refused("the image would be in its own backing chain");
            }
            ChainLimit.checkAbove(opened.graph(), opened.image());
            sources = OriginRecord.validatedSources(opened.graph(), opened.image());
            Gate wanted = opened.connect(true);
            Images.requireSnapshotsUnchanged(image.spec(), top, wanted);
            JobRun.run(new RebaseJob(gate, wanted), reporting.progress());
        }
    }
}
