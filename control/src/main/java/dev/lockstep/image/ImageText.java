package dev.lockstep.image;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Set;

/// Parses image file names and `--image-opts` into options trees.
public final class ImageText {
    private static final String JSON = "json:";

    private static final Set<String> NAMED_BY_PROTOCOL =
            Set.of("blkdebug", "blkverify", "http", "https", "nbd", "quorum");

    private static final String MODE = "unix:mode";
    private static final int TYPE_MASK = 0170000;
    private static final int TYPE_BLOCK = 0060000;

    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(1);

    private ImageText() {}

    /// Parses a path, a URI or `json:{...}`. The tree has no `driver` if the format is not
    /// specified.
    ///
    /// @throws IllegalArgumentException if the text is invalid
    public static Options parse(String text) {
        if (text.startsWith(JSON)) {
            return completed(JsonOptions.parse(text.substring(JSON.length())));
        }
        return Options.EMPTY.with("file", protocol(text));
    }

    /// Parses dotted options, as with `--image-opts`. The tree has no `driver` if the format is not
    /// specified.
    ///
    /// @throws IllegalArgumentException if the text is invalid
    public static Options parseOptions(String text) {
        return completed(KeyValues.parse(text, "file"));
    }

    /// Expands the file names in a tree into the nodes that they stand for.
    public static Options completed(Options tree) {
        Map<String, Option> values = new LinkedHashMap<>();
        tree.values()
                .forEach((key, value) -> values.put(
                        key,
                        ImageName.isImageRole(key) && value instanceof Options image
                                ? completed(image)
                                : completedChild(value)));
        Options completed = new Options(values);
        if (completed.find("driver") == null && completed.find("filename") instanceof Option.Text(String name)) {
            return completed.without("filename").with("file", protocol(name));
        }
        return withNameExpanded(completed);
    }

    /// Expands the `filename` of a driver that has no such option. Unless the name begins with the
    /// driver's own protocol, it names the child that holds the data.
    private static Options withNameExpanded(Options tree) {
        if (!(tree.find("driver") instanceof Option.Text(String driver))
                || !(tree.find("filename") instanceof Option.Text(String name))) {
            return tree;
        }
        Options rest = tree.without("filename");
        if (NAMED_BY_PROTOCOL.contains(driver)
                && new Option.Text(driver).equals(protocol(name).find("driver"))) {
            return merged(protocol(name), rest);
        }
        boolean isFormat = driver.equals("raw") || Formats.isFormat(driver);
        String role = switch (driver) {
            case "blkdebug" -> "image";
            case "blkverify" -> "test";
            default -> isFormat ? "file" : "";
        };
        Option child = role.isEmpty() ? null : rest.values().getOrDefault(role, Options.EMPTY);
        return child instanceof Options given && given.find("filename") == null && given.find("file") == null
                ? completed(rest.with(role, given.with("filename", name)))
                : tree;
    }

    private static Option completedChild(Option value) {
        if (value instanceof Option.Items(var items)) {
            return new Option.Items(
                    items.stream().map(ImageText::completedChild).toList());
        }
        if (!(value instanceof Options tree)) {
            return value;
        }
        if (tree.find("driver") == null && tree.find("filename") instanceof Option.Text(String name)) {
            return merged(protocol(name), tree.without("filename"));
        }
        return completed(tree);
    }

    /// Adds explicit options to those that a file name stands for. A child that has a driver of its own replaces the
    /// named one; other options of a child are added to it.
    private static Options merged(Options named, Options explicit) {
        Map<String, Option> values = new LinkedHashMap<>(named.values());
        explicit.values()
                .forEach((key, value) -> values.put(
                        key,
                        value instanceof Options more
                                        && more.find("driver") == null
                                        && more.find("filename") == null
                                        && values.get(key) instanceof Options child
                                        && child.find("driver") != null
                                ? merged(child, more)
                                : value));
        return new Options(values);
    }

    /// Returns the protocol node for a file name.
    static Options protocol(String text) {
        if (!ImageName.hasProtocol(text)) {
            return file(text);
        }
        int colon = text.indexOf(':');
        String protocol = text.substring(0, colon);
        return switch (protocol.toLowerCase(Locale.ROOT)) {
            case "file" -> file(text.substring(colon + 1));
            case "blkdebug" -> {
                String[] parts = parts(text, "CONFIG");
                yield blkdebug(parts[1], parts[2]);
            }
            case "blkverify" -> {
                String[] parts = parts(text, "RAW");
                yield Options.EMPTY
                        .with("driver", "blkverify")
                        .with("raw", protocol(parts[1]))
                        .with("test", parse(parts[2]));
            }
            case "quorum" -> QuorumName.parse(text);
            case "nbd", "nbd+tcp", "nbd+unix", "nbds", "nbds+tcp", "nbds+unix", "nbd+vsock", "nbds+vsock" -> nbd(text);
            case "gluster", "gluster+tcp", "gluster+unix", "gluster+rdma" ->
                Options.EMPTY.with("driver", "gluster").with("filename", text);
            case "http", "https" ->
                Options.EMPTY.with("driver", protocol.toLowerCase(Locale.ROOT)).with("url", text);
            case "rbd" -> Options.EMPTY.with("driver", "rbd").with("filename", text);
            case "null-co", "null-aio" -> Options.EMPTY.with("driver", protocol);
            default ->
                throw new IllegalArgumentException("unknown protocol '%s' in '%s'; for a file with that name, write %s"
                        .formatted(protocol, text, ShellWords.quoted("./" + text)));
        };
    }

    /// Splits `PROTOCOL:FIRST:IMAGE` at its first two colons.
    private static String[] parts(String text, String first) {
        String[] parts = text.split(":", 3);
        if (parts.length < 3) {
            throw new IllegalArgumentException(
                    "'%s' lacks the image: write %s:%s:IMAGE".formatted(text, parts[0], first));
        }
        return parts;
    }

    private static Options blkdebug(String config, String image) {
        return Options.EMPTY.with("driver", "blkdebug").with("config", config).with("image", protocol(image));
    }

    private static Options file(String name) {
        if (name.isEmpty()) {
            throw new IllegalArgumentException("the file name is empty");
        }
        // A quorum must start although a child's file system hangs. Both drivers open either kind of file.
        boolean isDevice = name.startsWith("/dev/")
                ? isBlockDevice(name)
                : FileCalls.testWithin(name, LOOKUP_TIMEOUT, () -> isBlockDevice(name));
        return Options.EMPTY.with("driver", isDevice ? "host_device" : "file").with("filename", name);
    }

    /// Returns whether a path is a block device.
    public static boolean isBlockDevice(String name) {
        try {
            return Files.getAttribute(Path.of(name), MODE) instanceof Integer mode && (mode & TYPE_MASK) == TYPE_BLOCK;
        } catch (IOException | UnsupportedOperationException | InvalidPathException _) {
            return false;
        }
    }

    private static Options nbd(String text) {
        NbdUri uri = NbdUri.parse(text);
        if (uri.tls() != null) {
            return Options.EMPTY.with("driver", "nbd").with("uri", text);
        }
        Options server = switch (uri.address()) {
            case Address.Unix(Path path) -> Options.EMPTY.with("type", "unix").with("path", path.toString());
            case Address.Tcp(String host, int port) ->
                Options.EMPTY.with("type", "inet").with("host", host).with("port", Integer.toString(port));
        };
        return Options.EMPTY.with("driver", "nbd").with("server", server).with("export", uri.export());
    }
}
