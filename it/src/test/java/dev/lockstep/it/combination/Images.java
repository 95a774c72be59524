package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.CLUSTER;
import static dev.lockstep.it.combination.Dimension.CONTENT;
import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.FORMAT;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.STACK;
import static dev.lockstep.it.combination.Dimension.STORAGE;
import static dev.lockstep.it.combination.Dimension.VARIANT;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.Rounds;
import dev.lockstep.image.NewImage;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// Creates and reads the images of a case with `lockstep img`.
final class Images {
    /// The space on a device for an image's metadata and growth.
    private static final int SPARE_BYTES = 3 << 20;

    /// The options of the variant `mapped`, in which each block has its place in the file from the start.
    private static final Map<String, String> MAPPED = Map.of(
            "qcow2", "preallocation=metadata", "vdi", "static=on", "vpc", "subformat=fixed", "vhdx", "subformat=fixed");

    /// The options of the variant `other`, of which each image gets one.
    private static final Map<String, List<String>> OTHER = Map.of(
            "qcow2",
                    List.of(
                            "compat=0.10",
                            "lazy_refcounts=on",
                            "refcount_bits=1",
                            "extended_l2=on,cluster_size=64k",
                            "data_file="),
            "qed", List.of("table_size=2"),
            "vhdx", List.of("block_state_zero=off"),
            "vmdk", List.of("zeroed_grain=on"));

    private final Case chosen;
    private final Random random;
    private final Storage storage;
    private final Path scratch;
    private final Set<String> formats = new HashSet<>();
    private final Set<Image> lazy = new HashSet<>();
    private int count;

    Images(Case chosen, Random random, Storage storage, Path directory) {
        this.chosen = chosen;
        this.random = random;
        this.storage = storage;
        scratch = directory.resolve("scratch");
    }

    /// Returns whether an image of this format has been created.
    boolean has(String format) {
        return formats.contains(format);
    }

    /// Creates an image. Without a backing image, its contents are undefined.
    Image create(String format, int size, @Nullable Image backing, boolean onQuorum) throws Exception {
        Plan plan = plan(format, size, backing, onQuorum);
        String consent = backing != null && has("luks") ? "--force --decrypt" : "--force";
        Cli.run("img create -q %s %s -f %s %s %s %d"
                .formatted(consent, Cli.SECRET, format, plan.options, plan.file, size));
        storage.preallocateNewFiles();
        return plan.image;
    }

    /// Returns a place for an image in the second format, which a server creates.
    Storage.Location allocateTarget(int size, boolean isFile) throws Exception {
        String format = chosen.get(SECOND);
        // The size of a LUKS header is not known in advance.
        return isFile || format.equals("luks")
                ? storage.allocateFile("target")
                : storage.allocate("target", capacity(format, size, List.of()));
    }

    /// Creates an image with the given contents.
    Image holding(String format, byte[] content, boolean onQuorum) throws Exception {
        Plan plan = plan(format, content.length, null, onQuorum);
        Files.write(scratch, content);
        return convert((chosen.is(CONTENT, "zeroes") ? "-S 0 " : "") + "-f raw " + scratch, plan);
    }

    /// Converts a disk, which is given as arguments of `img convert`, to a new image.
    Image convert(String source, String format, int size) throws Exception {
        return convert(source, plan(format, size, null, false));
    }

    private Image convert(String source, Plan plan) throws Exception {
        String cache = chosen.is(CACHE, "default", "unsafe") ? "writeback" : chosen.get(CACHE);
        boolean compresses = chosen.is(VARIANT, "other")
                && plan.image.format().equals("qcow2")
                && !storage.hasFixedSize()
                && !plan.options.matches(".*(preallocation|data_file).*")
                && random.nextBoolean();
        Cli.run("img convert --in-place " + (compresses ? "-c " : "")
                + "%s -t %s -O %s %s %s %s"
                        .formatted(Cli.SECRET, cache, plan.image.format(), plan.options, source, plan.file));
        storage.preallocateNewFiles();
        return plan.image;
    }

    /// Returns deliberately to an image that the disk has left, with the command that the refusal to read it gives.
    void forgetSwitch(Image image) throws Exception {
        String refusal = Cli.outcome("img convert --force --decrypt %s -O raw %s".formatted(image.arguments(), scratch))
                .output();
        Matcher advice = Pattern.compile("lockstep disk forget (/\\S*)").matcher(refusal);
        if (advice.find()) {
            assertEquals(
                    0, Cli.outcome(List.of("disk", "forget", advice.group(1))).status());
        }
    }

    /// Compares a closed image with a model, and checks its metadata. In the soak, qemu-img reads it too.
    void verify(String view, Image image, Model model) throws Exception {
        String convert = "convert %s -O raw %s".formatted(image.arguments(), scratch);
        Cli.run("img " + convert + " --force --decrypt");
        model.checkStored(view, Files.readAllBytes(scratch));
        // With lazy refcounts, an image that was not closed needs a repair by design.
        boolean repairs = lazy.contains(image) && !chosen.is(ENDING, "quit", "sigterm");
        Host.Outcome check = Cli.outcome("img check " + (repairs ? "-r all " : "") + image.arguments());
        // 3 stands for leaked clusters, and 63 for a format without checks.
        assertTrue(
                Set.of(0, 3, 63).contains(check.status()) || reportsOnlyQuorumChildren(check),
                () -> view + " fails its check: " + check);
        if (Rounds.isSoak() && image.portable()) {
            Host.run(("qemu-img " + convert).split(" "));
            model.checkStored(view + ", as qemu-img reads it,", Files.readAllBytes(scratch));
        }
    }

    /// After a fault of the drive, a write may have reached only some children of a quorum.
    private boolean reportsOnlyQuorumChildren(Host.Outcome check) {
        List<String> errors =
                check.output().lines().filter(it -> it.startsWith("ERROR")).toList();
        return chosen.is(ENDING, "full-disk", "failed-flush")
                && !errors.isEmpty()
                && errors.stream().allMatch(it -> it.contains("of this quorum child"));
    }

    private record Plan(Image image, String file, String options) {}

    private Plan plan(String format, int size, @Nullable Image given, boolean onQuorum) throws Exception {
        Image backing = given == null && format.equals("overlay") ? holding("raw", new byte[size], false) : given;
        formats.add(format);
        String name = ++count + "." + format;
        List<String> options = options(format, backing != null);
        if (format.equals("vmdk")
                && !onQuorum
                && backing == null
                && chosen.is(VARIANT, "mapped")
                && !storage.hasFixedSize()) {
            options.add("subformat=monolithicFlat");
        }
        long capacity = capacity(format, size, options);
        Storage.Location file = onQuorum
                ? storage.allocateQuorum(name, capacity)
                : format.equals("overlay") ? storage.allocateFile(name) : storage.allocate(name, capacity);
        if (options.remove("data_file=") || (format.equals("overlay") && (onQuorum || storage.hasFixedSize()))) {
            options.add("data_file="
                    + storage.allocate(name + ".data", format.equals("overlay") ? size : 2L * size + SPARE_BYTES)
                            .name());
        }
        if (backing != null) {
            options.add(
                    "backing_file=%s,backing_fmt=%s".formatted(backing.name().replace(",", ",,"), backing.format()));
        }
        ObjectNode node = Json.object().put("driver", format).set("file", file.node());
        // QEMU does not follow a protocol in the recorded name of a data file.
        boolean remoteData = options.stream().anyMatch(it -> it.startsWith("data_file=nbd"));
        boolean portable =
                !onQuorum && !remoteData && !format.equals("overlay") && (backing == null || backing.portable());
        Image image = format.equals("luks")
                ? Image.of(node.put("key-secret", "key"), portable)
                : new Image(file.name(), node, portable);
        if (options.contains("lazy_refcounts=on")) {
            lazy.add(image);
        }
        return new Plan(image, file.name(), options.isEmpty() ? "" : "-o " + String.join(",", options));
    }

    private List<String> options(String format, boolean hasBacking) throws IOException {
        String help = NewImage.help(format);
        List<String> options = new ArrayList<>();
        if (format.equals("luks")) {
            options.add("key-secret=key,iter-time=1,cipher-alg=aes-128");
        }
        if (help.contains(" force_size=")) {
            options.add("force_size=on");
        }
        if (!chosen.is(CLUSTER, "default") && help.contains(" cluster_size=")) {
            // The first cluster must hold the backing image's name, which is long for a slice or a quorum.
            boolean longName = hasBacking && chosen.is(STACK, "slice", "quorum-above", "quorum-below");
            String smallest = format.equals("qcow2") && !longName ? "512" : "4k";
            options.add("cluster_size=" + (chosen.is(CLUSTER, "smallest") ? smallest : chosen.get(CLUSTER)));
        }
        if (!chosen.is(CLUSTER, "default") && help.contains(" block_size=")) {
            options.add("block_size=1M");
        }
        if (chosen.is(VARIANT, "other") && OTHER.containsKey(format)) {
            options.add(OTHER.get(format).get(random.nextInt(OTHER.get(format).size())));
        }
        if (format.equals("vpc") && (chosen.is(FORMAT, "qed", "qcow") || chosen.is(SECOND, "qed", "qcow"))) {
            // These formats do not record that of their backing image, and a fixed VHD is detected as raw.
            return options;
        }
        boolean preallocated = chosen.is(STORAGE, "preallocated");
        if (!hasBacking && preallocated && help.contains(" preallocation=")) {
            options.add("preallocation=" + (random.nextBoolean() ? "falloc" : "full"));
        } else if (!hasBacking && (preallocated || chosen.is(VARIANT, "mapped")) && MAPPED.containsKey(format)) {
            options.add(MAPPED.get(format));
        }
        return options;
    }

    /// Raw and LUKS disks take their size from the storage, which must therefore fit exactly.
    private long capacity(String format, int size, List<String> options) throws Exception {
        if (format.equals("luks") && storage.hasFixedSize()) {
            Cli.run("img create -q --force %s -f luks -o %s %s %d"
                    .formatted(Cli.SECRET, String.join(",", options), scratch, size));
            return Files.size(scratch);
        }
        return format.equals("raw") ? size : 2L * size + SPARE_BYTES;
    }
}
