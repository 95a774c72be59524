package dev.lockstep.colo;

import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.switches.ReplicaState;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermission;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The disks of a node, in the order in which they are concatenated into the device that the pair
/// replicates.
public record Disks(List<Disk> all) {
    private static final int COUNT_MAX = 32;

    /// One disk of a node.
    ///
    /// @param name the name of its export, the same on both nodes; empty for a pair's only disk, which
    ///     is exported under the pair's name
    /// @param image a file, a block device, or any other image name
    /// @param format the image format; null to probe it
    public record Disk(String name, String image, @Nullable String format) {
        /// Checks the image's name.
        public Disk {
            Options _ = tree(image, format);
        }

        /// Returns the options that open the image.
        public Options tree() {
            return tree(image, format);
        }

        /// Returns the options of the protocol node below the format.
        public Options place() {
            Options tree = tree(image, null);
            return tree.find("file") instanceof Options file ? file : tree;
        }

        /// Returns the local file or block device, below any filters; null if the image is remote.
        public @Nullable Path file() {
            Options place = place();
            while (place.find("file") instanceof Options below) {
                place = below;
            }
            return place.find("driver") instanceof Text(String driver)
                            && (driver.equals("file") || driver.equals("host_device"))
                            && place.find("filename") instanceof Text(String file)
                    ? Path.of(file)
                    : null;
        }

        /// An existing file takes precedence, even if its name looks like a URI.
        private static Options tree(String image, @Nullable String format) {
            String text = Files.exists(Path.of(image)) ? "file:" + image : image;
            return new ImageSpec(text, format, false).tree();
        }
    }

    /// Checks the names.
    public Disks {
        all = List.copyOf(all);
        if (all.isEmpty() || all.size() > COUNT_MAX) {
            throw new IllegalArgumentException("a pair has 1 to %d disks, not %d".formatted(COUNT_MAX, all.size()));
        }
        Set<String> names = new HashSet<>();
        for (Disk disk : all) {
            if (all.size() > 1 && disk.name().isEmpty()) {
                throw new IllegalArgumentException(
                        "--disk %s has no name; with several disks, give each as NAME=FILE".formatted(disk.image()));
            }
            if (!names.add(disk.name())) {
                throw new IllegalArgumentException(
                        "two disks are named '%s'; give each its own name".formatted(disk.name()));
            }
        }
    }

    /// Returns the disks of a pair that has only one.
    public static Disks lone(Path file, @Nullable String format) {
        return new Disks(List.of(new Disk("", file.toString(), format)));
    }

    /// Whether the disks have names of their own.
    public boolean areNamed() {
        return !all.getFirst().name().isEmpty();
    }

    /// Returns the default state file, beside the first disk; null if that disk is not a regular file.
    public @Nullable Path defaultState() {
        Path file = all.getFirst().file();
        return file == null || (Files.exists(file) && !Files.isRegularFile(file))
                ? null
                : file.resolveSibling(file.getFileName() + ReplicaState.PAIR_SUFFIX);
    }

    /// Returns the file or block device that the fewest users may read; null if a disk is remote. A node's own files
    /// cover all disks, so they get its access rights. It blocks.
    public @Nullable Path mostPrivateFile() {
        List<Path> files = files(all);
        return files.size() < all.size() ? null : Collections.min(files, Comparator.comparingInt(Disks::readers));
    }

    /// Returns the files and block devices of those disks that are local.
    public static List<Path> files(List<Disk> disks) {
        return disks.stream().flatMap(disk -> Stream.ofNullable(disk.file())).toList();
    }

    /// Returns 0 if only its owner may read a file, 1 if its group may too, and 2 if every user may.
    private static int readers(Path file) {
        try {
            Set<PosixFilePermission> mode = Files.getPosixFilePermissions(file);
            if (mode.contains(PosixFilePermission.OTHERS_READ)) {
                return 2;
            }
            return mode.contains(PosixFilePermission.GROUP_READ) ? 1 : 0;
        } catch (IOException _) {
            // A missing file passes on mode 0600.
            return 0;
        }
    }

    @Override
    public String toString() {
        return all.stream().map(Disk::image).collect(Collectors.joining(", "));
    }
}
