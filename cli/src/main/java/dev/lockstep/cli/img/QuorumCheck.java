package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.filter.salvage.SalvageDevice;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.NullDevice;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumChild;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.QuorumOptions;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The result of reading all data of a quorum by vote.
///
/// @param damagedSectors the sum over all children of the sectors that are still damaged
/// @param repairedSectors likewise of those that were rewritten
record QuorumCheck(long damagedSectors, long repairedSectors) {
    /// Returns the options of the quorum that stores an image, or null if there is none.
    static @Nullable Options find(Options tree) {
        if (new Option.Text("quorum").equals(tree.find("driver"))) {
            return tree;
        }
        return tree.find("file") instanceof Options file ? find(file) : null;
    }

    /// Returns the image with `rewrite-corrupted` removed from all its quorums, so that reads do not change it.
    static ImageSpec withoutRewrites(ImageSpec spec) throws IOException {
        Options tree = Images.tree(spec, null);
        Options plain = (Options) withoutRewrites(tree);
        return plain.equals(tree)
                ? spec
                : new ImageSpec("json:" + JsonOptions.text(plain), null, false, spec.objects());
    }

    private static Option withoutRewrites(Option option) {
        return switch (option) {
            case Options node -> {
                Map<String, Option> values =
                        new LinkedHashMap<>(node.without("rewrite-corrupted").values());
                values.replaceAll((_, value) -> withoutRewrites(value));
                yield new Options(values);
            }
            case Option.Items(List<Option> items) ->
                new Option.Items(
                        items.stream().map(QuorumCheck::withoutRewrites).toList());
            default -> option;
        };
    }

    /// Checks a quorum, and prints the findings on standard error. The majority decides, whatever the quorum's own
    /// threshold and read pattern are.
    static QuorumCheck run(ImageSpec spec, Options quorum, Inherited inherited, boolean repairs, boolean showsProgress)
            throws IOException {
        try (OpenImage image = OpenImage.open(quorum, inherited, Images.drivers(spec))) {
            List<QuorumChild> children =
                    Objects.requireNonNull(image.find(QuorumDevice.class)).children();
            if (repairs && storesMetadata(spec, children) && readAll(byMajority(children, false), showsProgress) > 0) {
                throw new IOException("cannot repair the quorum: some sectors have no majority, so its files may be"
                        + " separate images with different layouts, which a repair would corrupt. Compare them with"
                        + " `lockstep img compare`, or pass -f raw if they began as copies of one file");
            }
            QuorumDevice voting = byMajority(children, repairs);
            long undecided = readAll(voting, showsProgress);
            if (repairs) {
                voting.flush();
            }
            if (undecided > 0) {
                System.err.printf(
                        "ERROR %d sectors have no majority and were not changed; overwrite them, or restore a backup%n",
                        undecided);
            }
            return report(voting.status());
        }
    }

    private static QuorumDevice byMajority(List<QuorumChild> children, boolean repairs) throws IOException {
        var options = new QuorumOptions(children.size() / 2 + 1, QuorumOptions.ReadPattern.QUORUM, repairs, false);
        return new QuorumDevice("", options, children, _ -> {});
    }

    /// Whether an image format lies above the quorum, so that the vote covers the format's tables.
    private static boolean storesMetadata(ImageSpec spec, List<QuorumChild> children) throws IOException {
        if (Images.tree(spec, null).find("driver") instanceof Option.Text(String driver)) {
            return !driver.equals("raw") && Formats.isFormat(driver);
        }
        for (QuorumChild child : children) {
            Gate readable = new Gate(new SalvageDevice(child.gate(), _ -> {}));
            if (ImageFormat.probe(readable, "") != ImageFormat.RAW) {
                return true;
            }
        }
        return false;
    }

    /// Reads all data by vote, and returns the number of sectors without a majority.
    private static long readAll(QuorumDevice voting, boolean showsProgress) throws IOException {
        AtomicLong undecided = new AtomicLong();
        // The filter repeats a failed vote for each sector.
        Gate source = new Gate(new SalvageDevice(voting, _ -> undecided.incrementAndGet()));
        Gate nowhere = new Gate(new NullDevice(source.size(), Duration.ZERO, false));
        DeviceCopy reading = new DeviceCopy(source, nowhere, source.size(), CopyOptions.DEFAULT);
        try (PercentProgress progress = new PercentProgress(showsProgress, reading::doneBytes, source.size())) {
            reading.run();
            progress.complete();
        }
        return undecided.get();
    }

    private static QuorumCheck report(List<ChildStatus> children) {
        long damaged = 0;
        long repaired = 0;
        for (ChildStatus child : children) {
            damaged += print("ERROR %s: %d sectors do not have the data of a majority%n", child, child.damagedBytes());
            repaired += print("Repaired %s: %d sectors%n", child, child.repairedBytes());
        }
        return new QuorumCheck(damaged, repaired);
    }

    /// Returns the number of sectors.
    private static long print(String format, ChildStatus child, long bytes) {
        long sectors = Math.ceilDiv(bytes, SECTOR_BYTES);
        if (sectors > 0) {
            System.err.printf(format, child.child().gate().description(), sectors);
        }
        return sectors;
    }

    /// Adds each sector as one corruption to the result of the format's check.
    CheckResult addTo(CheckResult format) {
        return new CheckResult(
                format.corruptions() + damagedSectors,
                format.leaks(),
                format.checkErrors(),
                format.corruptionsFixed() + repairedSectors,
                format.leaksFixed(),
                format.imageEndOffset(),
                format.totalClusters(),
                format.allocatedClusters(),
                format.fragmentedClusters(),
                format.compressedClusters(),
                format.lost());
    }
}
