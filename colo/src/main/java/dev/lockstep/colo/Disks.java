package dev.lockstep.colo;

import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageSpec;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The disks of one side, in the order in which they follow each other in the one device that a
/// pair replicates.
public record Disks(List<Disk> all) {
    private static final int COUNT_MAX = 32;

    /// One of them.
    ///
    /// @param name what its guest's export is called, the same on both sides; empty for a lone
    /// disk,
    ///     which goes by the name of its pair
    /// @param image a file, a block device, or any other name of an image
    /// @param format what is in it, or null if that is to be found by looking
    public record Disk(String name, String image, @Nullable String format) {
        /// Checks the image's name.
        public Disk {
            Options _ = tree(image, format);
        }

        /// How it is opened.
        public Options tree() {
            return tree(image, format);
        }

        /// Where its bytes are, whatever their format.
        public Options place() {
            Options tree = tree(image, null);
            return tree.find("file") instanceof Options file ? file : tree;
        }

        /// The file or the block device on this host; null if it is elsewhere.
        public @Nullable Path file() {
            Options place = place();
            return place.find("driver") instanceof Text(String driver)
                            && (driver.equals("file") || driver.equals("host_device"))
                            && place.find("filename") instanceof Text(String file)
                    ? Path.of(file)
                    : null;
        }

        /// A file that is called so is meant by it, whatever it looks like.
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
                        "--disk %s has no name; with several disks, give each as NAME=FILE"
                                .formatted(disk.image()));
            }
            if (!names.add(disk.name())) {
                throw new IllegalArgumentException("two disks are named '%s'; give each its own name".formatted(disk.name()));
            }
        }
    }

    /// The only disk of a pair.
    public static Disks lone(Path file, @Nullable String format) {
        return new Disks(List.of(new Disk("", file.toString(), format)));
    }

    /// Whether they have names of their own.
    public boolean areNamed() {
        return !all.getFirst().name().isEmpty();
    }

    /// Where the durable record is kept where no place was given: beside the first disk; null
    /// beside what is no file.
    public @Nullable Path defaultState() {
        Path file = all.getFirst().file();
        return file == null || (Files.exists(file) && !Files.isRegularFile(file))
                ? null
                : file.resolveSibling(file.getFileName() + ".lockstep");
    }

    @Override
    public String toString() {
        return all.stream().map(Disk::image).collect(Collectors.joining(", "));
    }
}
