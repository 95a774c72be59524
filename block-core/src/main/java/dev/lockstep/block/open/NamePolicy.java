package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.text.ShellWords;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Decides which names inside an image are followed. `docs/design/trust.md` gives the reasons for the rules.
///
/// The operator's permissions apply to the whole process. The checks may block.
///
/// @param records what is known outside the images
/// @param confinement the only directory that names may lead into, whatever is permitted or recorded; or null
public record NamePolicy(
        ImageName.Reader names, Records records, @Nullable Path confinement) {
    /// The permission that covers every name but URLs.
    public static final String ANY = "any";

    private static final String URL_VARIABLE = "LOCKSTEP_ALLOW_URL";
    private static final String PATH_VARIABLE = "LOCKSTEP_ALLOW_PATH";

    /// The drivers that reach only what their children, `filename` or `url` name. The image formats do so too.
    private static final Set<String> PLAIN_DRIVERS =
            Set.of("raw", "file", "host_device", "quorum", "null-co", "null-aio", "http", "https");

    /// The options that name no file, node or object.
    private static final Set<String> PLAIN_OPTIONS = Set.of(
            "offset",
            "size",
            "partition",
            "sector-size",
            "read-zeroes",
            "vote-threshold",
            "read-pattern",
            "rewrite-corrupted",
            "resync",
            "io-timeout",
            "sslverify",
            "readahead",
            "timeout");

    /// The directory of a quorum's child that hangs is left out after this time.
    private static final Duration CHILD_TIMEOUT = Duration.ofSeconds(3);

    private static volatile List<String> allowedUrls = List.of();
    private static volatile List<String> allowedPaths = List.of();

    /// The records of the images that Lockstep has linked to other files.
    public interface Records {
        /// Whether an image is recorded for a target: a file's absolute path, or a whole name with a protocol.
        boolean lists(Referrer image, String target);

        /// Notes that an image with a backing file has been opened for writing, perhaps under a new name.
        default void opened(Graph graph, Node image) {}
    }

    /// Returns a policy under which names lead only into a directory, which has no links in its path.
    public NamePolicy confinedTo(Path directory) {
        return new NamePolicy(names, records, directory);
    }

    /// Sets what images may name, beside the entries of the environment variables.
    ///
    /// @param paths files, directories, whole names with a protocol, protocols such as `nbd:`, or [#ANY]
    public static void allow(List<String> urls, List<String> paths) throws BlockException {
        for (String url : urls) {
            URI _ = Urls.parse(url);
        }
        allowedUrls = List.copyOf(urls);
        allowedPaths = List.copyOf(paths);
    }

    /// Permits a name that the user has given for a new image to store, if it is a URL.
    public static void allowAlso(String name) throws BlockException {
        if (Urls.isUrl(name)) {
            allow(Stream.concat(allowedUrls.stream(), Stream.of(name)).toList(), allowedPaths);
        }
    }

    /// Fails unless an image may refer to `name`, which has been resolved against the image's directory.
    ///
    /// @param isReadBacking whether it names a backing image that is only read
    public void check(Referrer image, String name, boolean isReadBacking) throws BlockException {
        if (confinement != null) {
            requireConfined(name, confinement);
        } else if (!permits(image, name, isReadBacking)) {
            String file = image.places().size() == 1 ? image.places().getFirst() : "IMAGE";
            throw new BlockException(
                    Kind.INVALID,
                    ("%1$s names '%2$s', which is %3$s. If you trust the image, run `lockstep img"
                                    + " accept %4$s` once, or pass --allow-path %5$s")
                            .formatted(
                                    image.places().size() == 1 ? file : "the image",
                                    Urls.redact(name),
                                    describeRefused(name, isReadBacking),
                                    ShellWords.quoted(file),
                                    ShellWords.quoted(Urls.redact(name))));
        }
    }

    private static String describeRefused(String name, boolean isReadBacking) {
        if (ImageName.hasProtocol(name)) {
            return "not a plain file in its directory";
        }
        return isReadBacking ? "outside its directory and not readable by every user" : "outside its directory";
    }

    /// Returns whether a name needs no further permission of a path. Fails if it breaks a rule for URLs.
    public boolean permits(Referrer image, String name, boolean isReadBacking) throws BlockException {
        checkUrls(image, name);
        return QemuLink.isUsed() || FileCalls.call(() -> isFollowed(image, name, isReadBacking));
    }

    private static void requireConfined(String name, Path directory) throws BlockException {
        if (ImageName.hasProtocol(name) || !FileCalls.call(() -> isMissing(name) || isBelow(real(name), directory))) {
            throw new BlockException(
                    Kind.INVALID,
                    "it is not a file in or below %s; move it there and correct the name in the image"
                            .formatted(directory));
        }
    }

    private void checkUrls(Referrer image, String name) throws BlockException {
        if (image.places().stream().anyMatch(Urls::isUrl) && !Urls.isUrl(name)) {
            throw new BlockException(
                    Kind.INVALID,
                    ("an image on a web server may refer only to URLs, but this one names '%s'. If you trust it,"
                                    + " download it with 'lockstep copy'")
                            .formatted(name));
        }
        for (String text : urlsIn(names, new Option.Text(name))) {
            URI url = Urls.parse(text);
            if (permissions(url).isEmpty()) {
                throw new BlockException(
                        Kind.INVALID,
                        "a URL inside an image needs permission. If you trust it, pass --allow-url %s or set %s"
                                .formatted(ShellWords.quoted(Urls.name(url)), URL_VARIABLE));
            }
        }
    }

    private boolean isFollowed(Referrer image, String name, boolean isReadBacking) {
        List<String> allowed = withVariable(allowedPaths, PATH_VARIABLE);
        if (allowed.contains(ANY) || Urls.isUrl(name)) {
            return true;
        } else if (!ImageName.hasProtocol(name)) {
            return isMissing(name) || isFileFollowed(image, name, isReadBacking);
        } else if (allowed.contains(name) || allowed.contains(name.substring(0, name.indexOf(':') + 1))) {
            return true;
        } else if (records.lists(image, name)) {
            return true;
        }
        List<String> files = new ArrayList<>();
        Set<String> drivers = new HashSet<>();
        try {
            // A quorum writes its state and its repairs, even below an image.
            return isPlain(names.read(name), files, drivers)
                    && files.stream()
                            .allMatch(it -> isFileFollowed(image, it, isReadBacking && !drivers.contains("quorum")));
        } catch (IllegalArgumentException _) {
            // The name cannot be opened either.
            return true;
        }
    }

    /// A missing file is left to the error of opening it. A descriptor set opens although it has no file.
    private static boolean isMissing(String name) {
        return !new File(name).exists() && !name.contains("fdset");
    }

    /// Whether options reach nothing but URLs and files. Collects those files, and the drivers.
    private boolean isPlain(Option node, List<String> files, Set<String> drivers) {
        return switch (node) {
            case Options tree -> tree.values().entrySet().stream().allMatch(option -> isPlain(option, files, drivers));
            case Option.Items(var items) -> items.stream().allMatch(it -> isPlain(it, files, drivers));
            // Any other text names an open node, which may be another guest's disk.
            case Option.Text(String name) -> ImageName.hasProtocol(name) && isPlain(names.read(name), files, drivers);
            default -> true;
        };
    }

    private boolean isPlain(Map.Entry<String, Option> option, List<String> files, Set<String> drivers) {
        String key = option.getKey();
        if (key.matches("file|backing|children|[0-9]+")) {
            return isPlain(option.getValue(), files, drivers);
        }
        String text = option.getValue() instanceof Option.Text(String value) ? value : "";
        return switch (key) {
            case "driver" -> {
                drivers.add(text);
                yield PLAIN_DRIVERS.contains(text) || Formats.isFormat(text);
            }
            case "filename" -> files.add(text);
            case "url" -> Urls.isUrl(text);
            default -> PLAIN_OPTIONS.contains(key);
        };
    }

    private boolean isFileFollowed(Referrer image, String name, boolean isReadBacking) {
        return isInDirectoryOf(image, name)
                || (isReadBacking && isPublic(name))
                || withVariable(allowedPaths, PATH_VARIABLE).stream().anyMatch(it -> covers(it, name))
                || records.lists(image, new File(name).getAbsolutePath());
    }

    private static boolean covers(String permission, String name) {
        Path allowed = resolved(permission);
        Path file = resolved(name);
        return permission.equals(name) || (allowed != null && file != null && file.startsWith(allowed));
    }

    /// Whether a name leads to a regular file in or below the directory of an image, or that of a link to the image.
    /// An image on a device or a server has no directory.
    public static boolean isInDirectoryOf(Referrer image, String name) {
        Path file = real(name);
        return image.places().stream()
                .filter(place -> file != null && place.startsWith("/"))
                .anyMatch(place -> image.places().size() == 1
                        ? isBeside(file, place)
                        : FileCalls.testWithin(List.of(place, name), CHILD_TIMEOUT, () -> isBeside(file, place)));
    }

    private static boolean isBeside(@Nullable Path file, String image) {
        Path real = real(image);
        return real != null
                && (isBelow(file, real.getParent()) || isBelow(file, resolved(new File(image).getParent())));
    }

    private static boolean isBelow(@Nullable Path file, @Nullable Path directory) {
        return file != null && directory != null && file.startsWith(directory);
    }

    /// Whether every user may read a regular file, and search the directories that lead to it.
    public static boolean isPublic(String name) {
        Path file = real(name);
        try {
            for (Path part = file; part != null; part = part.getParent()) {
                if (((int) Files.getAttribute(part, "unix:mode") & (part.equals(file) ? 04 : 01)) == 0) {
                    return false;
                }
            }
            return file != null;
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns the path of a regular file without links, or null for anything else, such as a file of the kernel.
    private static @Nullable Path real(String name) {
        Path file = resolved(name);
        boolean isKernel = file != null && (file.startsWith("/proc") || file.startsWith("/sys"));
        return file == null || isKernel || !Files.isRegularFile(file) ? null : file;
    }

    /// Returns a path without links, or null. A link in `/proc` may open another file than the one that it shows.
    private static @Nullable Path resolved(String name) {
        try {
            Path real = Path.of(name).toRealPath();
            return Files.isSameFile(real, Path.of(name)) ? real : null;
        } catch (IOException | InvalidPathException _) {
            return null;
        }
    }

    private static List<String> withVariable(List<String> given, String variable) {
        return Stream.concat(
                        given.stream(),
                        Stream.of(System.getenv().getOrDefault(variable, "").split("\\s+", -1)))
                .filter(it -> !it.isEmpty())
                .toList();
    }

    /// Returns the URLs in an option, including those inside other names such as `json:` and `quorum:`.
    public static List<String> urlsIn(ImageName.Reader names, Option option) {
        return urlsIn(names, option, "").toList();
    }

    private static Stream<String> urlsIn(ImageName.Reader names, Option option, String outer) {
        return switch (option) {
            case Options tree -> tree.values().values().stream().flatMap(it -> urlsIn(names, it, outer));
            case Option.Items(var items) -> items.stream().flatMap(it -> urlsIn(names, it, outer));
            case Option.Text(String name) when Urls.isUrl(name) -> Stream.of(name);
            case Option.Text(String name)
            when ImageName.hasProtocol(name) && !name.equals(outer) -> {
                try {
                    yield urlsIn(names, names.read(name), name);
                } catch (IllegalArgumentException _) {
                    // The text cannot be opened as a name either.
                    yield Stream.empty();
                }
            }
            default -> Stream.empty();
        };
    }

    /// Adds the credentials of a permission to a URL that has none: the login of a directory, or the login and the
    /// signature of the same file.
    static URI withCredentials(URI url) throws BlockException {
        String bare = url.toString();
        for (URI permission : permissions(url)) {
            String given = permission.toString();
            if (!given.equals(bare) && StoredNames.withoutCredentials(given).equals(bare)) {
                return permission;
            }
            if (!Urls.login(permission).isEmpty() && Urls.login(url).isEmpty()) {
                return Urls.parse(
                        bare.replaceFirst("//[^/?]*", Matcher.quoteReplacement("//" + permission.getRawAuthority())));
            }
        }
        return url;
    }

    /// Returns the permitted files and directories that include a URL.
    private static List<URI> permissions(URI url) throws BlockException {
        List<URI> found = new ArrayList<>();
        for (String text : withVariable(allowedUrls, URL_VARIABLE)) {
            URI prefix = Urls.parse(text);
            String directory = prefix.getPath().replaceFirst("/?$", "/");
            String path = url.getPath() + "/";
            // Servers differ in which spellings of ".." leave a directory.
            if (Urls.origin(prefix).equals(Urls.origin(url))
                    && path.startsWith(directory)
                    && !path.substring(directory.length()).contains("..")) {
                found.add(prefix);
            }
        }
        return found;
    }
}
