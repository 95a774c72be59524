package dev.lockstep.block;

import java.net.IDN;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Recognises and parses `http` and `https` URLs, and hides their credentials.
public final class Urls {
    /// The groups are the scheme, the login, the host, the port and the rest. [URI] rejects many valid host names.
    private static final Pattern PARTS =
            Pattern.compile("(?i)(https?)://([^/?#@]*@|)(\\[[^/?#@]+]|[^/?#@:]+)(?::(\\d{1,5})?)?([/?][^#]*|)(?:#.*)?");

    /// The characters that curl accepts and [URI] does not. Brackets are valid in a query.
    private static final Pattern UNSAFE = Pattern.compile("[ \"<>\\\\^`{|}]|%(?!\\p{XDigit}{2})");

    /// A JSON string without its closing quote.
    static final String JSON_TEXT = "\"(?:[^\"\\\\]++|\\\\.)*+";

    private Urls() {}

    /// Returns whether a name has the scheme `http` or `https`.
    public static boolean isUrl(String name) {
        return name.regionMatches(true, 0, "http:", 0, 5) || name.regionMatches(true, 0, "https:", 0, 6);
    }

    /// Parses a URL, and omits its default port. A failure does not quote the URL, because the credentials of a
    /// malformed one cannot be recognised.
    public static URI parse(String url) throws BlockException {
        String reason = "Expected http[s]://HOST[:PORT]/PATH";
        Matcher parts = PARTS.matcher(url);
        try {
            if (parts.matches()) {
                String scheme = parts.group(1).toLowerCase(Locale.ROOT);
                int usual = scheme.equals("https") ? 443 : 80;
                int port = parts.group(4) == null ? usual : Integer.parseInt(parts.group(4));
                String host =
                        parts.group(3).matches("[\\w.-]+|\\[.*") ? parts.group(3) : IDN.toASCII(decode(parts.group(3)));
                String server = escape(UNSAFE, parts.group(2)) + host + (port == usual ? "" : ":" + port);
                if (port <= 0xffff && host.matches("[\\w.-]+|\\[[\\w:.%-]+]")) {
                    return new URI(new URI(scheme + "://" + server + escapePath(parts.group(5))).toASCIIString());
                }
            }
        } catch (URISyntaxException e) {
            reason = e.getReason();
        } catch (IllegalArgumentException _) {
            reason = "Illegal host name";
        }
        throw new BlockException(
                BlockException.Kind.INVALID, "invalid URL: " + reason + ". Percent-encode special characters");
    }

    /// Returns the target of a redirect. Each character of `location` is one byte of that header.
    public static URI resolve(URI base, String location) throws BlockException {
        String reference = escape(Pattern.compile("[\\x80-\\xff]"), location).replaceFirst("#.*", "");
        if (reference.startsWith("//")) {
            reference = base.getScheme() + ":" + reference;
        } else if (!isUrl(reference)) {
            String path = reference.startsWith("?") ? base.getRawPath() : "";
            reference = base.resolve(path + escapePath(reference)).toString();
        }
        // A proxy that merges slashes returns http:/HOST.
        return parse(reference.replaceFirst(":/{1,3}([^/]*)(/\\.\\.(?=/))*+", "://$1"));
    }

    private static String escapePath(String pathAndQuery) {
        String[] parts = escape(UNSAFE, pathAndQuery).split("\\?", 2);
        parts[0] = parts[0].replace("[", "%5B").replace("]", "%5D");
        return String.join("?", parts);
    }

    private static String escape(Pattern characters, String text) {
        return characters
                .matcher(text)
                .replaceAll(it -> "%%%02X".formatted((int) it.group().charAt(0)));
    }

    private static String decode(String text) {
        return URLDecoder.decode(text.replace("+", "%2B"), StandardCharsets.UTF_8);
    }

    /// Returns the decoded `USER:PASSWORD` of a parsed URL, or an empty text.
    public static String login(URI url) {
        return decode(url.getRawAuthority().replaceFirst("@?[^@]*$", ""));
    }

    /// Returns the scheme, host and port of a parsed URL in a form that can be compared.
    public static String origin(URI url) {
        return url.getScheme() + "://"
                + url.getRawAuthority().replaceFirst(".*@", "").toLowerCase(Locale.ROOT);
    }

    /// Returns a parsed URL without its credentials and query. The result is stored, so its form must not change.
    public static String name(URI url) {
        return origin(url) + url.getRawPath();
    }

    /// Replaces each secret in a text by `***`: the user, password and query of a URL, the options `cookie` and
    /// `x-tls-key`, the key in an `rbd:` name, and the `data` of a `secret` object.
    public static String redact(String text) {
        String hidden = text;
        if (text.contains("://")) {
            hidden = hidden.replaceAll("(?i)(https?://)(?:[^/\\s\"]*|[^/\\s\":\\[]+:(?!\\d+/)[^\\s\"]*)@", "$1***@")
                    .replaceAll("(?i)(https?://[^?\"'\\n]{1,2048}+\\?)[^\\s\"]*[^\\s\"'`:;,.)\\\\]", "$1***");
        }
        if (text.contains("rbd:")) {
            hidden = hidden.replaceAll("(:key=)[^:,\\s\"']*", "$1***");
        }
        if (text.contains("cookie") || text.contains("x-tls-key")) {
            hidden = redactOption(hidden, "(?:[\\w.-]{1,200}\\.)?(?:cookie|x-tls-key)");
        }
        // `lockstep ctl` takes each option as an argument of its own.
        return text.contains("secret") || text.startsWith("data=") ? redactOption(hidden, "data") : hidden;
    }

    /// Hides an option in JSON and in `KEY=VALUE,...`. Only a comma ends a value of the second form, so the rest of a
    /// message is kept only if the value is hidden already.
    private static String redactOption(String text, String key) {
        return text.replaceAll("(\"" + key + "\"\\s*:\\s*)" + JSON_TEXT, "$1\"***")
                .replaceAll("((?:^|[,'\\s])" + key + "=)(?!\\*\\*\\*(?:[:'\\s]|$))(?:[^,\\n]++|,,)*+", "$1***");
    }
}
