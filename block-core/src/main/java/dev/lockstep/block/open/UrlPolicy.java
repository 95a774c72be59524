package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.Urls;
import java.net.URI;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Matcher;
import java.util.stream.Stream;

/// Decides which names inside an image may be opened. A URL needs the user's permission, which applies to the whole
/// process. An image on a web server may name nothing but URLs.
///
/// @hidden
public final class UrlPolicy {
    private static final String VARIABLE = "LOCKSTEP_ALLOW_URL";

    private static volatile List<String> allowed = List.of();

    private UrlPolicy() {}

    /// Sets the files and directories that images may name, beside those in the environment variable.
    public static void allow(List<String> urls) throws BlockException {
        for (String url : urls) {
            URI _ = Urls.parse(url);
        }
        allowed = List.copyOf(urls);
    }

    /// Permits a name that the user has given for a new image to store, if it is a URL.
    public static void allowAlso(String name) throws BlockException {
        if (Urls.isUrl(name)) {
            allow(Stream.concat(allowed.stream(), Stream.of(name)).toList());
        }
    }

    /// Fails unless an image may refer to `name`, which has been resolved against the image's directory.
    ///
    /// @param isRemote whether the image is on a web server
    public static void check(ImageName.Reader names, boolean isRemote, String name) throws BlockException {
        if (isRemote && !Urls.isUrl(name)) {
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
                                .formatted(Urls.name(url), VARIABLE));
            }
        }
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
        List<String> all = new ArrayList<>(allowed);
        all.addAll(List.of(System.getenv().getOrDefault(VARIABLE, "").split("\\s+", -1)));
        all.removeIf(String::isEmpty);
        for (String text : all) {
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
