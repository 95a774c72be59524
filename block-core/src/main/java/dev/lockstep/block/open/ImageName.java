package dev.lockstep.block.open;

import dev.lockstep.block.Urls;
import dev.lockstep.block.open.Option.Text;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Interprets image file names, as they appear in image headers and on command lines.
public final class ImageName {
    /// QEMU's rule for a protocol prefix: no slash before the first colon.
    private static final Pattern PROTOCOL = Pattern.compile("[^/:]+:.*", Pattern.DOTALL);

    private ImageName() {}

    /// Converts a file name to an options tree. The tree has no `driver` if the name does not
    /// specify a format.
    @FunctionalInterface
    public interface Reader {
        /// Parses a file name.
        ///
        /// @throws IllegalArgumentException if it is invalid
        Options read(String name);
    }

    /// The default [Reader], which treats every name as a path.
    static Options path(String name) {
        return Options.EMPTY.with("file.driver", "file").with("file.filename", name);
    }

    /// Returns whether a name begins with a protocol such as `nbd:` or `json:`.
    public static boolean hasProtocol(String name) {
        return PROTOCOL.matcher(name).matches();
    }

    /// Whether a child in this role is an image, whose format is probed if only its file name is
    /// given. In other roles a file name means the file's bytes.
    public static boolean isImageRole(String role) {
        return role.equals("backing") || role.equals("test");
    }

    /// Returns whether a name is independent of the current directory.
    static boolean isAbsolute(String name) {
        return name.startsWith("/") || hasProtocol(name);
    }

    /// Resolves a name against the directory of `file`.
    static String beside(String file, String name) {
        if (Urls.isUrl(file)) {
            // The query belongs to the file, and may contain slashes.
            String directory = file.replaceFirst("[^/?#]*+([?#].*)?$", "");
            return name.startsWith("../")
                    ? beside(directory.replaceFirst("(?<!/)/[^/]+/$", "/"), name.substring(3))
                    : directory + name;
        }
        return file.substring(0, file.lastIndexOf('/') + 1) + name;
    }

    /// Resolves a name that is stored in the image `file`. A relative name refers to the image's
    /// directory.
    public static String relativeTo(String file, String name) {
        return isAbsolute(name) ? name : beside(file, name);
    }

    /// Returns the path of an existing file whose name differs only in case, or `path` if it exists
    /// or nothing matches.
    public static String asSaved(String path) {
        if (Files.exists(Path.of(path))) {
            return path;
        }
        Path directory = Path.of(path).toAbsolutePath().getParent();
        String name = path.substring(path.lastIndexOf('/') + 1);
        try (Stream<Path> files = Files.list(directory)) {
            return files.map(file -> String.valueOf(file.getFileName()))
                    .filter(name::equalsIgnoreCase)
                    .findFirst()
                    .map(found -> beside(path, found))
                    .orElse(path);
        } catch (IOException _) {
            return path;
        }
    }

    /// Sets the format of an image's tree. As in QEMU, it replaces the top node's driver and keeps
    /// that node's other options.
    ///
    /// The top node is omitted if it has no options and would only pass requests to a protocol node.
    /// A `blkdebug` node keeps it, because it observes the format above it.
    public static Options withFormat(Options tree, String format) {
        if (tree.find("file") instanceof Options file
                && tree.without("file").without("driver").isEmpty()
                && file.find("file") == null
                && file.find("driver") instanceof Text(String protocol)
                && (format.equals("raw")
                        ? !protocol.equals("blkdebug")
                        : format.equals(protocol) && tree.find("driver") == null)) {
            return file;
        }
        return tree.with("driver", format);
    }

    /// Applies the format that an overlay records for its backing image. It overrides a format in a
    /// `json:` name, but not a filter or a protocol.
    ///
    /// @param format empty if none is recorded
    public static Options withRecordedFormat(Options tree, String format) {
        boolean applies = tree.find("driver") instanceof Text(String driver)
                ? isFormat(driver) && isFormat(format) && !driver.equals(format)
                : !format.isEmpty();
        return applies ? withFormat(tree, format) : tree;
    }

    private static boolean isFormat(String driver) {
        return driver.equals("raw") || Formats.isFormat(driver);
    }
}
