package dev.lockstep.block;

import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// Keeps credentials out of the names that images store, because an image is copied and passed on. Thread-safe.
public final class StoredNames {
    /// A URL alone, or within a `json:` name.
    private static final Pattern URL = Pattern.compile("(?i)https?://[^\"]+");

    /// The parameters of a signed URL. The others may select the file.
    private static final Pattern SIGNING = Pattern.compile(
            "(?i)(x-amz-.*|x-goog-.*|expires|.*(sig|signature|token|secret|password|api_?key|accesskeyid))=.*");

    private static final String JSON_SECRET =
            "\"(?:[\\w.-]+\\.)?(?:cookie|x-tls-key)\"\\s*:\\s*" + Urls.JSON_TEXT + "\"";

    /// The URLs as they were given, by their stored form.
    private static final Map<String, String> GIVEN = new ConcurrentHashMap<>();

    private StoredNames() {}

    /// Returns an image's name without logins, signatures, cookies and keys, and logs if it had any. This process can
    /// still open its URLs. Under a link with QEMU's name it is unchanged, so that QEMU can open the image.
    public static String of(String name) {
        if (QemuLink.isUsed()) {
            return name;
        }
        String stored = URL.matcher(name)
                .replaceAll(StoredNames::remember)
                .replaceAll(",\\s*" + JSON_SECRET + "|" + JSON_SECRET + "\\s*,", "");
        stored = withoutCephKey(stored);
        if (!stored.equals(name)) {
            LoggerFactory.getLogger(StoredNames.class)
                    .warn(
                            "the image stores the name {} without its credentials. To open it, {}",
                            stored,
                            URL.matcher(name).find()
                                    ? "pass the URL with its login or signature in LOCKSTEP_ALLOW_URL or --allow-url;"
                                            + " for cookies, use cookie-secret"
                                    : "keep the key in a keyring file");
        }
        return stored;
    }

    /// Applies [#of] to a name that may be absent.
    public static @Nullable String ofNullable(@Nullable String name) {
        return name == null ? null : of(name);
    }

    /// Removes the option `key` from each `rbd:` name in a text.
    public static String withoutCephKey(String text) {
        return text.replaceAll("(rbd:[^\"]*?):key=[^:\"]*", "$1");
    }

    private static String remember(MatchResult url) {
        String stored = withoutCredentials(url.group());
        if (!stored.equals(url.group())) {
            GIVEN.put(stored, url.group());
        }
        return Matcher.quoteReplacement(stored);
    }

    /// Returns a URL without its login and the parameters that sign it.
    public static String withoutCredentials(String url) {
        String[] parts = url.replaceFirst("://[^/?#]*@", "://").split("\\?", 2);
        if (parts.length == 1) {
            return parts[0];
        }
        String query = Stream.of(parts[1].split("&", -1))
                .filter(parameter -> !SIGNING.matcher(parameter).matches())
                .collect(Collectors.joining("&"));
        return query.isEmpty() ? parts[0] : parts[0] + "?" + query;
    }

    /// Parses a URL, and adds the credentials that [#of] has removed from it in this process.
    public static URI restore(String url) throws BlockException {
        return Urls.parse(GIVEN.getOrDefault(url, url));
    }
}
