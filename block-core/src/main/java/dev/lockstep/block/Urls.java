package dev.lockstep.block;

import java.net.URI;
import java.net.URISyntaxException;
import java.util.Locale;

/// Recognises and parses `http` and `https` URLs, and hides their credentials.
///
/// @hidden
public final class Urls {
    private Urls() {}

    /// Returns whether a name has the scheme `http` or `https`.
    public static boolean isUrl(String name) {
        return name.regionMatches(true, 0, "http:", 0, 5) || name.regionMatches(true, 0, "https:", 0, 6);
    }

    /// Parses a URL. A failure does not quote it, because the credentials of a malformed URL cannot be recognised.
    public static URI parse(String url) throws BlockException {
        String reason = "Expected http[s]://HOST[:PORT]/PATH";
        try {
            URI uri = new URI(new URI(url.replace(" ", "%20")).toASCIIString());
            if (isUrl(url) && uri.getHost() != null && uri.getPort() <= 0xffff) {
                return uri;
            }
        } catch (URISyntaxException e) {
            reason = e.getReason();
        }
        throw new BlockException(
                BlockException.Kind.INVALID, "invalid URL: " + reason + ". Percent-encode special characters");
    }

    /// Returns the scheme, host and port in a form that can be compared.
    public static String origin(URI url) {
        String origin = (url.getScheme() + "://" + url.getHost()).toLowerCase(Locale.ROOT);
        int port = url.getPort();
        return port < 0 || port == (origin.startsWith("https:") ? 443 : 80) ? origin : origin + ":" + port;
    }

    /// Replaces the user, password and query of each URL in a text, and the value of a `cookie` option, by `***`.
    public static String redact(String text) {
        return !text.contains("://") && !text.contains("cookie")
                ? text
                : text.replaceAll("(?i)(https?://)(?:[^/\\s\"]*|[^/\\s\":\\[]+:(?!\\d+/)[^\\s\"]*)@", "$1***@")
                        .replaceAll("(?i)(https?://[^?\"'\\n]{1,2048}+\\?)[^\\s\"]*[^\\s\"':;,.)\\\\]", "$1***")
                        .replaceAll("(cookie\"\\s*:\\s*\")(?:[^\"\\\\]++|\\\\.)*+", "$1***")
                        .replaceAll("([.,']cookie=)(?:[^,\\n]++|,,)*+", "$1***");
    }
}
