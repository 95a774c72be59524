package dev.lockstep.block.open;

import dev.lockstep.block.open.Option.Text;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Names of images, as they stand in other images and on command lines.
public final class ImageName {
    /// What QEMU takes for a protocol: no slash before the first colon.
    private static final Pattern PROTOCOL = Pattern.compile("[^/:]+:.*", Pattern.DOTALL);

    private ImageName() {}

    /// Reads a name: the tree that it means. If that has no `driver`, the name does not say which
    /// format its `file` has.
    @FunctionalInterface
    public interface Reader {
        /// Reads one.
        ///
        /// @throws IllegalArgumentException with one sentence that says what is wrong
        Options read(String name);
    }

    /// A path is all that a program without a [Reader] knows.
    static Options path(String name) {
        return Options.EMPTY.with("file.driver", "file").with("file.filename", name);
    }

    /// Whether it begins with a protocol (`nbd:`, `json:`), so that it is no path.
    public static boolean hasProtocol(String name) {
        return PROTOCOL.matcher(name).matches();
    }

    /// Whether a child in this role is an image, whose format is probed if only its file name is
    /// given. In other roles a file name means the file's bytes.
    public static boolean isImageRole(String role) {
        return role.equals("backing") || role.equals("test");
    }

    /// Whether it means the same wherever it is read.
    static boolean isAbsolute(String name) {
        return name.startsWith("/") || hasProtocol(name);
    }

    /// A name that is relative to the folder of a file.
    static String beside(String file, String name) {
        return file.substring(0, file.lastIndexOf('/') + 1) + name;
    }

    /// What a name in an image means that lies in a file: it is relative to the file's folder,
    /// unless it is absolute.
    public static String relativeTo(String file, String name) {
        return isAbsolute(name) ? name : beside(file, name);
    }

    /// The path of a file that is there, where another program may have changed the case of its
    /// name; otherwise what was given.
    public static String asSaved(String path) {
        if (Files.exists(Path.of(path))) {
            return path;
        }
        Path folder = Path.of(path).toAbsolutePath().getParent();
        String name = path.substring(path.lastIndexOf('/') + 1);
        try (Stream<Path> files = Files.list(folder)) {
            return files.map(file -> String.valueOf(file.getFileName()))
                    .filter(name::equalsIgnoreCase)
                    .findFirst()
                    .map(found -> beside(path, found))
                    .orElse(path);
        } catch (IOException _) {
            return path;
        }
    }

    /// The tree of a name, of which somebody says which format it has. All of a raw image is its
    /// file: a node for it would only cost, unless the file is one that looks at what its user
    /// does.
    public static Options withFormat(Options tree, String format) {
        if (!(tree.find("file") instanceof Options file)) {
            return tree.with("driver", format);
        }
        String driver = file.find("driver") instanceof Text text ? text.value() : "";
        boolean enough = format.equals("raw") ? !driver.equals("blkdebug") : driver.equals(format);
        return enough ? file : tree.with("driver", format);
    }
}
