package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.Rate;
import dev.lockstep.block.filter.throttle.ThrottleDevice;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.CommitJob;
import dev.lockstep.block.open.Numbers;
import dev.lockstep.image.switches.DiskRecords;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.image.switches.SwitchStore;
import java.io.IOException;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep img commit`.
@Command(
        name = "commit",
        description = {
            "Merge an image's data into its backing image, and empty the image.",
            "",
            "The backing image grows if it is smaller. If the commit fails or is interrupted, the top "
                    + "image is unchanged. With -b the top image is not emptied, and the images between it and BASE"
                    + " become invalid on their own. A VMDK or qcow image is never emptied."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep img commit snapshot.qcow2",
            "  lockstep img commit -b base.qcow2 -p top.qcow2"
        })
final class CommitCommand implements Callable<Integer> {
    @Mixin
    private ImageFile image = new ImageFile();

    @Option(
            names = {"-b", "--base"},
            paramLabel = "BASE",
            description = "The image in the chain to merge into. Default: the direct backing image.")
    private @Nullable String base;

    @Option(
            names = {"-d", "--drop"},
            description = "Do not empty the image, because it will be deleted.")
    private boolean drop;

    @Option(
            names = {"-r", "--rate"},
            paramLabel = "RATE",
            description = "Limit writes to RATE bytes per second.")
    private @Nullable String rate;

    @Option(
            names = {"-t", "--cache"},
            paramLabel = "CACHE",
            description = "The cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(names = "--decrypt", description = "Allow the data of an encrypted disk to be stored as plain text.")
    private boolean decrypt;

    @Mixin
    private ProgressOptions reporting = new ProgressOptions();

    @Override
    public Integer call() throws IOException {
        boolean kept = drop || base != null;
        ThrottleGroup limit = limit();
        NamedImage.check(image.spec(), Use.MAINTAIN);
        try (OpenChain chain = OpenChain.open(image.spec(), base, cache, kept)) {
            chain.warnOfGuesses();
            chain.requireComplete();
            if (!decrypt) {
                EncryptionRule.checkAbove(chain.top(), chain.base(), chain.base(), EncryptionRule.DECRYPT_OPTION);
            }
            if (!drop) {
                Images.requireSnapshotsUnchanged(image.spec(), chain.top(), chain.topGate());
            }
            ContentId baseId = chain.baseId();
            baseId.setPostponed(true);
            Gate target = chain.baseGate();
            Gate limited = limit == null ? target : new Gate(new ThrottleDevice(target, limit));
            JobRun.run(new CommitJob(chain.topGate(), chain.layers(), limited), reporting.progress());
            baseId.completeCommit();
            new DiskRecords(SwitchStore.HOST)
                    .committed(image.spec().tree(), chain.base().filename());
            if (!kept) {
                empty(chain.top());
            }
            chain.noteCommitted(!kept && chain.top().bare() instanceof Layer);
        }
        if (!reporting.quiet()) {
            System.out.println("Image committed.");
        }
        return 0;
    }

    private @Nullable ThrottleGroup limit() throws BlockException {
        if (rate == null) {
            return null;
        }
        long bytes = Numbers.bytes("-r", rate);
        if (bytes == 0 || bytes > Rate.MAX) {
            throw new BlockException(Kind.INVALID, "-r %s is not a valid rate".formatted(rate));
        }
        Limits.Split writes = new Limits.Split(Rate.UNLIMITED, Rate.UNLIMITED, new Rate(bytes, 0, 1));
        return new ThrottleGroup(new Limits(Limits.Split.UNLIMITED, writes, 0));
    }

    /// Empties the committed image. In a format that cannot be emptied, it stays valid with its data.
    private static void empty(Node top) throws BlockException {
        if (top.bare() instanceof Layer layer) {
            layer.makeEmpty();
        } else if (top.bare() instanceof ContentId.Owner owner) {
            owner.contentId().adoptParent();
        }
    }
}
