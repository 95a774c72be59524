package dev.lockstep.image.switches;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Where an image is stored.
///
/// @param given the result of [#locate]
/// @param name the same without symbolic links
/// @param identity as [ImageIdentity] has it; the name of an image that is not a file; empty if it is missing
public record ImagePlace(String given, String name, String identity) {
    /// Begins the location of a quorum.
    public static final String QUORUM = "quorum ";

    private static final int LINKS_MAX = 40;

    /// Examines an image's storage. The call blocks if its drive hangs.
    public static ImagePlace of(String given) {
        if (!given.startsWith("/")) {
            return new ImagePlace(given, given, given);
        }
        return FileCalls.call(() -> {
            Path file = real(Path.of(given), LINKS_MAX);
            try {
                return new ImagePlace(given, file.toString(), Files.exists(file) ? ImageIdentity.of(file) : "");
            } catch (IOException _) {
                return new ImagePlace(given, file.toString(), "");
            }
        });
    }

    /// Whether two places have one name, or hold one image.
    boolean matches(ImagePlace other) {
        return name.equals(other.name) || (!identity.isEmpty() && identity.equals(other.identity));
    }

    /// Resolves symbolic links, including those whose target has been deleted.
    private static Path real(Path path, int links) {
        Path parent = path.getParent();
        Path file = parent == null
                ? path
                : real(parent, links).resolve(path.getFileName()).normalize();
        try {
            // The target of a device's link can change at a reboot.
            boolean follows = links > 0 && !isDevice(file) && Files.isSymbolicLink(file);
            return follows ? real(file.resolveSibling(Files.readSymbolicLink(file)), links - 1) : file;
        } catch (IOException _) {
            return file;
        }
    }

    static boolean isDevice(Path file) {
        return file.startsWith("/dev") && !file.startsWith("/dev/shm");
    }

    /// Returns the absolute path of an image, or a text for other storage. It is empty if no later process can find
    /// the image.
    public static String locate(Options tree) {
        String driver = text(tree, "driver");
        if (tree.values().getOrDefault("file", tree.find("image")) instanceof Options child) {
            String file = driver.equals("replication") ? "" : locate(child);
            String window = window(tree);
            boolean isWhole = window.isEmpty()
                    || (window.equals("offset 0") && text(tree, "size").matches("0?"));
            return file.isEmpty() || isWhole ? file : window + " of " + file;
        } else if (driver.equals("quorum")) {
            Option list = tree.find("children");
            Collection<Option> items = list instanceof Options numbered
                    ? numbered.values().values()
                    : list instanceof Option.Items(var all) ? all : List.of();
            List<String> all = items.stream()
                    .map(it -> it instanceof Options child ? locate(child) : "")
                    .toList();
            return all.contains("") ? "" : QUORUM + new TreeSet<>(all);
        }
        String file = text(tree, "filename");
        Options server = tree.find("server") instanceof Options group ? group : tree;
        return switch (driver) {
            case "file", "host_device" -> file.matches("(?s)|/(dev/fd|dev/fdset|proc)/.*|.*\0.*") ? "" : absolute(file);
            // The query is hidden, but may select the image.
            case "http", "https" ->
                Urls.redact(text(tree, "url")) + " " + (text(tree, "url").hashCode() & 0xffff);
            case "", "memory", "null-co", "null-aio" -> "";
            default ->
                server.find("str") != null
                        ? ""
                        : Stream.of(
                                        driver,
                                        text(server, "host"),
                                        text(server, "port").replace("10809", ""),
                                        driver.equals("nbd") ? absolute(text(server, "path")) : text(tree, "path"),
                                        file,
                                        text(tree, "uri"),
                                        text(tree, "export"),
                                        text(tree, "volume"),
                                        text(tree, "pool"),
                                        text(tree, "namespace"),
                                        text(tree, "image"))
                                .filter(part -> !part.isEmpty())
                                .map(ImagePlace::withoutSecrets)
                                .collect(Collectors.joining(" "));
        };
    }

    /// Returns where a raw node begins in its file, as `offset N` or `partition N`. It is empty for any other node.
    public static String window(Options tree) {
        String key = tree.find("partition") == null ? "offset" : "partition";
        return tree.find(key) == null ? "" : key + " " + text(tree, key);
    }

    private static String absolute(String path) {
        return path.isEmpty() ? "" : new File(path).getAbsolutePath();
    }

    /// Removes the credentials of a URL and the key of an RBD name.
    private static String withoutSecrets(String text) {
        return Urls.redact(StoredNames.withoutCephKey(text));
    }

    /// Lists the images that the options name, as [#layers(List)] does.
    public static List<String> layers(Options tree) {
        List<Options> chain = new ArrayList<>();
        for (Option next = tree; next != null; next = chain.getLast().find("backing")) {
            chain.add(next instanceof Options image ? image : Options.EMPTY);
        }
        return layers(chain);
    }

    /// Lists each image's format and location; for the top image, that of a data file. An empty entry ends the chain.
    public static List<String> layers(List<Options> chain) {
        List<String> layers = new ArrayList<>();
        for (Options image : chain) {
            String driver = text(image, "driver");
            String format = driver.isEmpty() || Formats.isFormat(driver) ? driver : "raw";
            Option located = layers.isEmpty() ? image.find("data-file") : image;
            String location = located instanceof Options it ? locate(it) : "";
            layers.add(image.isEmpty() ? "" : format + " " + Path.of(location).normalize());
        }
        return layers;
    }

    /// Returns options without secrets, in which each path is absolute and has been passed through a function.
    public static Options storable(Options tree, UnaryOperator<Path> paths) {
        Map<String, Option> values = new LinkedHashMap<>(tree.values());
        values.keySet().removeAll(Set.of("x-tls-key", "password", "proxy-password", "cookie"));
        String driver = text(tree, "driver");
        values.replaceAll((key, value) -> switch (value) {
            case Options child -> storable(child, paths);
            case Option.Items(var items) ->
                new Option.Items(items.stream()
                        .map(it -> it instanceof Options child ? storable(child, paths) : it)
                        .toList());
            case Option.Text(String text) ->
                new Option.Text(
                        (driver + " " + key).matches("(file|host_device) filename|(nbd)? path")
                                ? paths.apply(Path.of(absolute(text))).toString()
                                : withoutSecrets(text));
            default -> value;
        });
        return new Options(values);
    }

    /// Resolves the links in a file's directory. The file's own link stays, as backing names are relative to it.
    public static Path inRealDirectory(Path file) {
        return real(file.resolveSibling(""), LINKS_MAX).resolve(file.getFileName());
    }

    /// Returns an option's text or number, or an empty string.
    public static String text(Options tree, String key) {
        Option value = tree.find(key);
        return value instanceof Option.Text(String text) ? text : value instanceof Option.Whole(long n) ? "" + n : "";
    }
}
