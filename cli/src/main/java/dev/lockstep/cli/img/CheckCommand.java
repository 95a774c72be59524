package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Urls;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.DataDevice;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qed.QedChecker;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.ContainerFile;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.HeldImage;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.image.QuorumVerification;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.util.Objects;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep img check`.
@Command(
        name = "check",
        description = {
            "Check an image's metadata, and optionally repair it.",
            "",
            "If the image is a quorum, each child's own metadata is checked first, and then the data of all children"
                    + " is compared. With -r all, outdated and outvoted sectors are overwritten.",
            "",
            "Exit status: 0 if the image is consistent, after any repair; 1 if the check failed; 2 if the"
                    + " image is corrupt or a repair lost data; 3 if it only has leaked clusters; 63 if the format "
                    + "does not support checks."
        },
        footer = {"", "Example:", "  lockstep img check -r all disk.qcow2"})
final class CheckCommand implements Callable<Integer> {
    private static final int SOUND = 0;
    private static final int FAILED = 1;
    private static final int DAMAGED = 2;
    private static final int LEAKS = 3;
    private static final int NOT_SUPPORTED = 63;
    private static final CheckResult ONE_CORRUPTION = new CheckResult(1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0);

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Mixin
    private ImageFile image = new ImageFile();

    @Option(names = "--output", paramLabel = "FORM", description = "human (the default) or json.")
    private OutputForm output = OutputForm.HUMAN;

    @Option(
            names = {"-r", "--repair"},
            paramLabel = "WHAT",
            description = "What to repair: leaks or all. Default: nothing.")
    private Repair repair = Repair.NONE;

    @Option(
            names = {"-T", "--cache"},
            paramLabel = "CACHE",
            description = "The cache mode. Default: writeback.")
    private String cache = "writeback";

    @Option(
            names = {"-q", "--quiet"},
            description = "Print nothing; use the exit status.")
    private boolean quiet;

    @Option(
            names = {"-U", "--force-share"},
            description = "Open the image even if another process is writing to it. The result may then be wrong.")
    private boolean forceShare;

    @Option(
            names = {"-p", "--progress"},
            description = "Show the progress of comparing a quorum's children.")
    private boolean progress;

    @Option(
            names = "--prefer",
            paramLabel = "CHILD",
            description = "With -r all: keep this child's data where no majority of a quorum decides.")
    private @Nullable String prefer;

    /// @param result null if the format does not support checks
    private record Checked(String format, @Nullable CheckResult result) {}

    @Override
    public Integer call() throws IOException {
        Inherited inherited = Images.inherited(repair == Repair.NONE, cache, forceShare);
        Options tree = Images.tree(image.spec(), null);
        boolean isQuorum = QuorumTree.find(tree) != null;
        if (progress && (!isQuorum || output == OutputForm.JSON)) {
            throw new UsageError("--progress applies only to a quorum, and not with --output json");
        }
        if (prefer != null && (!isQuorum || repair != Repair.ALL)) {
            throw new UsageError("--prefer applies only to a quorum, and requires -r all");
        }
        Options passive = QuorumTree.withoutRepairs(tree);
        Checked checked = check(passive.equals(tree) ? image.spec() : specOf(passive), inherited, prefer);
        CheckResult result = checked.result();
        if (result == null) {
            System.err.println(spec.qualifiedName() + ": This image format does not support checks");
            return NOT_SUPPORTED;
        }
        if (!quiet) {
            System.out.print(output == OutputForm.JSON ? JsonOutput.of(json(checked.format(), result)) : text(result));
        }
        return status(result);
    }

    private ImageSpec specOf(Options tree) throws IOException {
        return new ImageSpec("json:" + JsonOptions.text(tree), null, false, image.objects());
    }

    /// Checks from the bottom up: the children of a quorum, their agreement, and then the format above them.
    private Checked check(ImageSpec checked, Inherited inherited, @Nullable String preferred) throws IOException {
        Options tree = Images.tree(checked, null);
        QuorumTree quorum = QuorumTree.find(tree);
        if (quorum == null) {
            Checked found = checkFormat(checked, inherited);
            CheckResult result = found.result();
            return result == null || !result.isSound() || forceShare || isComplete(checked, found.format())
                    ? found
                    : new Checked(found.format(), withFindings(result, ONE_CORRUPTION));
        }
        CheckResult below = CheckResult.CLEAN;
        for (Options child : quorum.children()) {
            below = withFindings(below, checkChild(child, inherited));
        }
        var how = new QuorumVerification(repair == Repair.ALL, preferred, QuorumTree.isRaw(tree));
        Inherited voting = inherited.withReadOnly(!how.repairs());
        below = withFindings(below, QuorumCheck.run(specOf(quorum.options()), voting, how, progress && !quiet));
        Checked above = checkFormat(checked, inherited);
        return new Checked(
                above.format(), withFindings(Objects.requireNonNullElse(above.result(), CheckResult.CLEAN), below));
    }

    /// Returns whether the files of an image with sound tables contain all its data, and reports what they lack.
    private boolean isComplete(ImageSpec checked, String format) throws IOException {
        Inherited reading = Images.inherited(true, cache, false);
        try (ContainerFile container = ContainerFile.open(checked, reading)) {
            // An overlay's check covers its data file, and an encrypted image may be checked without its key.
            if (format.equals("overlay")
                    || (format.equals("qcow2")
                            && Qcow2Device.header(container.gate()).encryption() != null
                            && checked.tree().find("encrypt") == null)) {
                return true;
            }
        }
        try (OpenImage opened = Images.openAlone(checked, reading)) {
            OpenImage.requireComplete(opened.graph(), opened.image(), Long.MAX_VALUE);
            return true;
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.CORRUPT) {
                throw e;
            }
            System.err.println("ERROR " + e.getMessage());
            return false;
        }
    }

    /// A child that cannot be checked counts as corrupt, and does not keep the others from being checked.
    private CheckResult checkChild(Options child, Inherited inherited) {
        if (QuorumTree.isRaw(child) && QuorumTree.find(child) == null) {
            return child.find("file") instanceof Options file ? checkChild(file, inherited) : CheckResult.CLEAN;
        }
        String name =
                child.find("file.filename") instanceof Text(String file) ? file : Urls.redact(JsonOptions.text(child));
        try {
            CheckResult result = Objects.requireNonNullElse(
                    check(specOf(child), inherited, null).result(), CheckResult.CLEAN);
            if (status(result) != SOUND) {
                System.err.printf(
                        "The quorum child %s has %d errors and %d leaked clusters%n",
                        name, result.corruptions() + result.checkErrors() + result.lost(), result.leaks());
            }
            return result;
        } catch (IOException e) {
            System.err.printf("ERROR cannot check the quorum child %s: %s%n", name, e.getMessage());
            return ONE_CORRUPTION;
        }
    }

    /// Adds the errors and repairs of another layer to a result, but not that layer's statistics.
    private static CheckResult withFindings(CheckResult result, CheckResult more) {
        return new CheckResult(
                result.corruptions() + more.corruptions(),
                result.leaks() + more.leaks(),
                result.checkErrors() + more.checkErrors(),
                result.corruptionsFixed() + more.corruptionsFixed(),
                result.leaksFixed() + more.leaksFixed(),
                result.imageEndOffset(),
                result.totalClusters(),
                result.allocatedClusters(),
                result.fragmentedClusters(),
                result.compressedClusters(),
                result.lost() + more.lost());
    }

    /// Stores the writes of a killed process in the image, because a repair takes their clusters for free space.
    private static void replayLog(ImageSpec checked, Inherited inherited) throws IOException {
        try {
            boolean isDue;
            try (ContainerFile container = ContainerFile.open(checked, inherited)) {
                int token = container.format().equals("qcow2")
                        ? Qcow2Device.header(container.gate()).features().logToken()
                        : 0;
                isDue = MappingLog.awaitsReplay(container.gate(), token);
            }
            if (isDue) {
                Images.openAlone(checked, inherited).close();
            }
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.CORRUPT) {
                throw e;
            }
        }
    }

    private Checked checkFormat(ImageSpec checked, Inherited inherited) throws IOException {
        if (repair != Repair.NONE) {
            replayLog(checked, inherited);
        }
        try (ContainerFile container = ContainerFile.open(checked, inherited);
                HeldImage held = new HeldImage(checked, container, inherited)) {
            CheckResult result = switch (container.format()) {
                case "qcow2" -> Qcow2Checker.check(container.gate(), repair, System.err::println);
                case "overlay" -> checkOverlay(container);
                case "qed" -> QedChecker.check(container.gate(), repair, System.err::println);
                case String format
                when Formats.find(format) != null -> held.open().checker().check(repair, System.err::println);
                default -> null;
            };
            return new Checked(container.format(), result);
        }
    }

    /// An overlay's map is only validated; it cannot be repaired.
    private CheckResult checkOverlay(ContainerFile map) throws IOException {
        MapHeader header = DurableStore.header(map.gate());
        ImageSpec dataFile = new ImageSpec(ImageName.relativeTo(map.filename(), header.dataFile()), "raw", false);
        Drivers.NAMES.check(map.referrer(null), dataFile.text(), false);
        try (ContainerFile data = ContainerFile.open(dataFile, Images.inherited(true, "writeback", forceShare))) {
            DataDevice.check(map.filename(), header, data.filename());
            DurableStore.Health found = DurableStore.check(map.gate(), data.gate());
            found.damage().forEach(damage -> System.err.println("ERROR " + damage));
            return new CheckResult(found.damage().size(), 0, 0, 0, 0, 0, found.clusters(), found.held(), 0, 0, 0);
        }
    }

    private static int status(CheckResult result) {
        if (result.checkErrors() > 0) {
            return FAILED;
        }
        if (result.corruptions() > 0 || result.lost() > 0) {
            return DAMAGED;
        }
        return result.leaks() > 0 ? LEAKS : SOUND;
    }

    /// Returns QEMU's `ImageCheck` object, which omits most zero fields.
    private ObjectNode json(String format, CheckResult result) {
        ObjectNode facts = Json.object();
        facts.put("filename", Urls.redact(image.name()));
        facts.put("format", format);
        facts.put("check-errors", result.checkErrors());
        put(facts, "image-end-offset", result.imageEndOffset());
        put(facts, "corruptions", result.corruptions());
        put(facts, "leaks", result.leaks());
        put(facts, "corruptions-fixed", result.corruptionsFixed());
        put(facts, "leaks-fixed", result.leaksFixed());
        put(facts, "total-clusters", result.totalClusters());
        put(facts, "allocated-clusters", result.allocatedClusters());
        put(facts, "fragmented-clusters", result.fragmentedClusters());
        put(facts, "compressed-clusters", result.compressedClusters());
        return facts;
    }

    private static void put(ObjectNode facts, String key, long value) {
        if (value != 0) {
            facts.put(key, value);
        }
    }

    private static String text(CheckResult result) {
        StringBuilder text = new StringBuilder();
        if (result.corruptionsFixed() > 0 || result.leaksFixed() > 0) {
            text.append("The following inconsistencies were found and repaired:\n\n")
                    .append("    %d leaked clusters%n".formatted(result.leaksFixed()))
                    .append("    %d corruptions%n%n".formatted(result.corruptionsFixed()))
                    .append("Double checking the fixed image now...\n");
        }
        if (result.lost() > 0) {
            text.append(
                    "%nData is lost: %d clusters or tables were missing from the file.%n%n".formatted(result.lost()));
        }
        if (result.isClean()) {
            text.append("No errors were found on the image.\n");
        }
        add(
                text,
                result.corruptions(),
                "errors were found on the image.\n"
                        + "Data may be corrupted, or further writes to the image may corrupt it.");
        add(
                text,
                result.leaks(),
                "leaked clusters were found on the image.\n" + "This means waste of disk space, but no harm to data.");
        add(text, result.checkErrors(), "internal errors have occurred during the check.");
        if (result.allocatedClusters() > 0) {
            text.append("%d/%d = %s%% allocated, %s%% fragmented, %s%% compressed clusters%n"
                    .formatted(
                            result.allocatedClusters(),
                            result.totalClusters(),
                            percent(result.allocatedClusters(), result.totalClusters()),
                            percent(result.fragmentedClusters(), result.allocatedClusters()),
                            percent(result.compressedClusters(), result.allocatedClusters())));
        }
        if (result.imageEndOffset() > 0) {
            text.append("Image end offset: %d%n".formatted(result.imageEndOffset()));
        }
        return text.toString();
    }

    private static void add(StringBuilder text, long count, String sentence) {
        if (count > 0) {
            text.append("%n%d %s%n".formatted(count, sentence));
        }
    }

    /// Rounds half to even, as C does.
    private static String percent(long part, long whole) {
        return new BigDecimal(100.0 * part / whole)
                .setScale(2, RoundingMode.HALF_EVEN)
                .toPlainString();
    }
}
