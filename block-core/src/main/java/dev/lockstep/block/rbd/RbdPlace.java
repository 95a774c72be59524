package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The name of an RBD image and the settings for connecting to its cluster.
///
/// @param namespace empty for the default namespace
/// @param snapshot empty for the current contents
/// @param user without `client.`; null for `admin`
/// @param conf the configuration file; null for Ceph's search path
/// @param settings Ceph options that override the configuration file
record RbdPlace(
        String pool,
        String namespace,
        String image,
        String snapshot,
        @Nullable String user,
        @Nullable String conf,
        Map<String, String> settings) {
    private static final String SYNTAX =
            "write rbd:POOL/[NAMESPACE/]IMAGE[@SNAPSHOT][:id=USER][:conf=FILE][:OPTION=VALUE]";

    private static final String SCHEME = "rbd:";

    /// Returns a copy with other settings.
    RbdPlace with(Map<String, String> others) {
        return new RbdPlace(pool, namespace, image, snapshot, user, conf, new LinkedHashMap<>(others));
    }

    /// Parses `rbd:POOL/[NAMESPACE/]IMAGE[@SNAPSHOT][:OPTION=VALUE]...`. A backslash escapes the
    /// next character.
    ///
    /// @throws BlockException if the name is invalid
    static RbdPlace parse(String text) throws BlockException {
        List<String> parts = split(text.substring(SCHEME.length()), ':');
        List<String> names = split(parts.getFirst(), '/');
        List<String> last = split(names.getLast(), '@');
        boolean complete = names.size() == 2 || names.size() == 3;
        if (!complete
                || last.size() > 2
                || names.getFirst().isEmpty()
                || last.getFirst().isEmpty()) {
            throw invalid(text, "the pool or the image name is missing");
        }
        Map<String, String> settings = new LinkedHashMap<>();
        for (String part : parts.subList(1, parts.size())) {
            List<String> setting = split(part, '=');
            if (setting.size() < 2) {
                throw invalid(text, "'%s' has no value".formatted(part));
            }
            settings.put(plain(setting.getFirst()), plain(part.substring(part.indexOf('=') + 1)));
        }
        String user = settings.remove("id");
        String conf = settings.remove("conf");
        return new RbdPlace(
                plain(names.getFirst()),
                names.size() == 3 ? plain(names.get(1)) : "",
                plain(last.getFirst()),
                last.size() == 2 ? plain(last.getLast()) : "",
                user,
                conf,
                settings);
    }

    /// Splits at every separator that is not escaped.
    private static List<String> split(String text, char separator) {
        List<String> parts = new ArrayList<>();
        int begin = 0;
        for (int at = 0; at < text.length(); at++) {
            if (text.charAt(at) == '\\') {
                at++;
            } else if (text.charAt(at) == separator) {
                parts.add(text.substring(begin, at));
                begin = at + 1;
            }
        }
        parts.add(text.substring(begin));
        return parts;
    }

    private static String plain(String escaped) {
        return escaped.replaceAll("(?s)\\\\(.)", "$1");
    }

    private static BlockException invalid(String text, String why) {
        return new BlockException(Kind.INVALID, "'%s': %s; %s".formatted(text, why, SYNTAX));
    }

    /// Returns the image's name for messages, without settings or keys.
    String text() {
        return "rbd:%s/%s%s%s"
                .formatted(
                        pool,
                        namespace.isEmpty() ? "" : namespace + "/",
                        image,
                        snapshot.isEmpty() ? "" : "@" + snapshot);
    }
}
