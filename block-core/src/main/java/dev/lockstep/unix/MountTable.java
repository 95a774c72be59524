package dev.lockstep.unix;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The mounts that this process sees. Reading them touches none of their file systems.
public final class MountTable {
    private static final Pattern OCTAL_ESCAPE = Pattern.compile("\\\\([0-7]{3})");

    /// One mount.
    ///
    /// @param parent the `id` of the mount on which it lies
    /// @param device the device number, as `MAJOR:MINOR`
    /// @param root the directory or file of the file system that it shows
    /// @param options those of this mount, separated by commas
    /// @param propagates whether it is shared or a slave
    /// @param superOptions those of its file system
    public record Entry(
            String id,
            String parent,
            String device,
            String root,
            String path,
            String options,
            boolean propagates,
            String type,
            String source,
            List<String> superOptions) {
        public boolean readOnly() {
            return options.startsWith("ro");
        }

        /// Whether it can be the bind mount of a device's node.
        public boolean showsNode() {
            return type.equals("devtmpfs") || type.equals("tmpfs");
        }

        /// Returns the path of the device whose file system or node it shows, if it shows one.
        public String devicePath() {
            return showsNode() ? "/dev" + root : source;
        }
    }

    private MountTable() {}

    /// Returns all mounts, oldest first.
    public static List<Entry> read() throws IOException {
        return read(Path.of("/proc/self"));
    }

    /// Returns the mounts that a process sees, oldest first.
    ///
    /// @param process its directory in `/proc`
    public static List<Entry> read(Path process) throws IOException {
        return new String(Files.readAllBytes(process.resolve("mountinfo")), StandardCharsets.UTF_8)
                .lines()
                .map(line -> List.of(line.split(" ", -1)))
                .filter(fields -> fields.contains("-"))
                .map(fields -> new Entry(
                        fields.get(0),
                        fields.get(1),
                        fields.get(2),
                        unescape(fields.get(3)),
                        unescape(fields.get(4)),
                        fields.get(5),
                        fields.get(6).startsWith("shared:") || fields.get(6).startsWith("master:"),
                        fields.get(fields.indexOf("-") + 1),
                        unescape(fields.get(fields.indexOf("-") + 2)),
                        List.of(fields.getLast().split(",", -1))))
                .toList();
    }

    /// Returns the newest mount on a path.
    public static Optional<Entry> top(Path path) throws IOException {
        return read().reversed().stream()
                .filter(entry -> entry.path.equals(path.toString()))
                .findFirst();
    }

    /// Whether a mount's path leads to it, and not to a mount over it or over a directory above it.
    public static boolean isVisible(Entry mount) throws IOException {
        List<Entry> along = read().stream()
                .filter(it -> Path.of(mount.path).startsWith(it.path))
                .sorted(Comparator.comparingInt(it -> it.path.length()))
                .toList();
        Entry reached = null;
        for (Entry next : along) {
            if (reached == null || next.parent.equals(reached.id)) {
                reached = next;
            }
        }
        return reached != null && mount.id.equals(reached.id);
    }

    private static String unescape(String field) {
        return OCTAL_ESCAPE
                .matcher(field)
                .replaceAll(
                        escape -> Matcher.quoteReplacement(Character.toString(Integer.parseInt(escape.group(1), 8))));
    }
}
