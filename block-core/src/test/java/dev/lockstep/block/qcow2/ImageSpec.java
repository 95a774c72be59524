package dev.lockstep.block.qcow2;

import dev.lockstep.block.Host;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The parameters with which qemu-img creates a qcow2 test image.
///
/// @param options creation options, as passed to `qemu-img create -o`; the path for `data_file` is added
/// @param size the virtual size in bytes
/// @param below the kind of backing image
record ImageSpec(String options, int size, Backing below) {
    private static final Pattern CLUSTER_SIZE = Pattern.compile("cluster_size=(\\d+)");

    /// The kind of backing image.
    enum Backing {
        NOTHING,
        RAW,
        /// A raw file of half the image's size.
        SHORT_RAW,
        /// A qcow2 image with a different cluster size.
        QCOW2,
        LONG_QCOW2,
        COMPRESSED,
        /// A compressed version 2 image.
        OLD_COMPRESSED,
        ZSTD;

        boolean raw() {
            return this == RAW || this == SHORT_RAW;
        }
    }

    /// Returns a recipe for an image without a backing file.
    static ImageSpec of(String options, int size) {
        return new ImageSpec(options, size, Backing.NOTHING);
    }

    ImageSpec above(Backing backing) {
        return new ImageSpec(options, size, backing);
    }

    /// Returns a recipe with a random combination of qcow2 features.
    static ImageSpec random(Random random) {
        boolean old = random.nextInt(6) == 0;
        boolean extended = !old && random.nextInt(4) == 0;
        boolean external = !old && random.nextInt(6) == 0;
        int bits = extended ? 14 + random.nextInt(4) : 9 + random.nextInt(9);
        bits = random.nextInt(12) == 0 ? 21 : bits;
        List<String> options = new ArrayList<>();
        options.add("cluster_size=" + (1 << bits));
        options.add("compat=" + (old ? "0.10" : "1.1"));
        if (!old) {
            options.add("refcount_bits=" + (1 << random.nextInt(7)));
            options.add("extended_l2=" + (extended ? "on" : "off"));
            options.add("lazy_refcounts=" + (random.nextInt(4) == 0 ? "on" : "off"));
            options.add("compression_type=" + (random.nextInt(3) == 0 && !external ? "zstd" : "zlib"));
        }
        boolean rawData = external && random.nextBoolean();
        if (external) {
            options.add("data_file_raw=" + (rawData ? "on" : "off"));
        }
        Backing below = Backing.values()[random.nextInt(Backing.values().length)];
        below = rawData || random.nextInt(3) == 0 ? Backing.NOTHING : below;
        if (below == Backing.NOTHING && random.nextInt(3) == 0) {
            options.add("preallocation=" + List.of("metadata", "falloc", "full").get(random.nextInt(3)));
        }
        int clusters = 3 + random.nextInt(bits > 16 ? 6 : 300);
        int size = Math.max(1 << 16, clusters << bits) - 512 * random.nextInt(2);
        return new ImageSpec(String.join(",", options), Math.min(size, 12 << 20), below);
    }

    int clusterBytes() {
        Matcher matcher = CLUSTER_SIZE.matcher(options);
        return matcher.find() ? Integer.parseInt(matcher.group(1)) : 1 << 16;
    }

    boolean external() {
        return options.contains("data_file_raw");
    }

    /// Whether the external data file is also a valid raw image. Lockstep leaves the mappings of such an
    /// image unchanged.
    boolean rawData() {
        return options.contains("data_file_raw=on");
    }

    /// Whether the image is version 2, which has no zero clusters.
    boolean old() {
        return options.contains("compat=0.10");
    }

    /// Whether `qemu-img map` queries the underlying file for the status of allocated clusters.
    boolean mapQueriesFile() {
        return options.contains("preallocation=metadata") || external();
    }

    /// Returns the path of the image's external data file, if it has one.
    static Path dataFile(Path image) {
        return image.resolveSibling(image.getFileName() + ".data");
    }

    /// Returns the path of the backing file, which is shared with other images.
    Path backingFile(Path image) {
        return image.resolveSibling("%s-%d.base".formatted(below, size));
    }

    /// Returns the recipe of the backing image.
    ImageSpec backing() {
        return ImageSpec.of("", Math.toIntExact(belowBytes()));
    }

    /// Creates the image, and its backing file unless that already exists.
    void create(Path image) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of("qemu-img", "create", "-q", "-f", "qcow2", "-o"));
        command.add(external() ? options + ",data_file=" + dataFile(image) : options);
        if (below != Backing.NOTHING) {
            Path backing = backingFile(image);
            if (!Files.exists(backing)) {
                createBacking(backing);
            }
            command.addAll(List.of("-b", backing.toString()));
            command.addAll(List.of("-F", below.raw() ? "raw" : "qcow2"));
        }
        command.addAll(List.of(image.toString(), Integer.toString(size)));
        Files.deleteIfExists(dataFile(image));
        Host.run(command.toArray(String[]::new));
    }

    private void createBacking(Path backing) throws IOException, InterruptedException {
        byte[] contents = backingContents();
        if (below.raw()) {
            Files.write(backing, contents);
            return;
        }
        Path raw = backing.resolveSibling(backing.getFileName() + ".raw");
        Files.write(raw, contents);
        String options = switch (below) {
            case OLD_COMPRESSED -> "cluster_size=4096,compat=0.10";
            case ZSTD -> "cluster_size=8192,compression_type=zstd";
            default -> "cluster_size=2048";
        };
        List<String> command = new ArrayList<>(List.of("qemu-img", "convert"));
        if (below != Backing.QCOW2 && below != Backing.LONG_QCOW2) {
            command.add("-c");
        }
        command.addAll(List.of("-f", "raw", "-O", "qcow2", "-o", options));
        command.addAll(List.of(raw.toString(), backing.toString()));
        Host.run(command.toArray(String[]::new));
        Files.delete(raw);
    }

    private long belowBytes() {
        return switch (below) {
            case SHORT_RAW -> (size / 1024 + 1) * 512L;
            case LONG_QCOW2 -> size + (1L << 20);
            default -> size;
        };
    }

    /// Returns the contents of the backing image: random data, compressible text and zeroes.
    byte[] backingContents() {
        Random random = new Random(size);
        byte[] contents = new byte[Math.toIntExact(belowBytes())];
        random.nextBytes(contents);
        int piece = 12 << 10;
        for (int at = 0; at < contents.length; at += piece) {
            int end = Math.min(at + piece, contents.length);
            switch (random.nextInt(3)) {
                case 0 -> Arrays.fill(contents, at, end, (byte) 0);
                case 1 -> Arrays.fill(contents, at, end, (byte) (1 + random.nextInt(127)));
                default -> {}
            }
        }
        return contents;
    }

    /// Returns the guest-visible contents of the newly created image.
    byte[] contents() {
        return below == Backing.NOTHING ? new byte[size] : Arrays.copyOf(backingContents(), size);
    }

    /// Returns a range of the initial contents, padded with zeroes beyond the end.
    byte[] contents(int offset, int length) {
        return Arrays.copyOfRange(Arrays.copyOf(contents(), offset + length), offset, offset + length);
    }
}
