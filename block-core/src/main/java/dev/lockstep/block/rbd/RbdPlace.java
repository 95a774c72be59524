package dev.lockstep.block.rbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Where an image is and how its cluster is reached.
///
/// @param namespace empty for the pool's own
/// @param snapshot empty for the image as it is
/// @param user without `client.`; null for `admin`
/// @param conf the cluster's configuration file; null for the first of the usual places that has
/// one
/// @param settings what counts more than the configuration file, by the names of its options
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

    /// The same with other settings.
    RbdPlace with(Map<String, String> others) {
        return new RbdPlace(pool, namespace, image, snapshot, user, conf, new LinkedHashMap<>(others));
    }

    /// Reads `rbd:POOL/[NAMESPACE/]IMAGE[@SNAPSHOT][:OPTION=VALUE]...`, where a backslash takes the
    /// meaning from the character after it.
    ///
    /// @throws BlockException with one sentence that says what is wrong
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

    /// Cuts at every separator that has no backslash before it.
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

    /// The image in one piece, for people.
    String text() {
        return "rbd:%s/%s%s%s"
                .formatted(
                        pool,
                        namespace.isEmpty() ? "" : namespace + "/",
                        image,
                        snapshot.isEmpty() ? "" : "@" + snapshot);
    }
}
