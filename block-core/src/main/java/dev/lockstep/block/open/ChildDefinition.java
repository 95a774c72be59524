package dev.lockstep.block.open;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Urls;
import java.net.URLEncoder;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/// The options of a quorum's new child, as the server's state file keeps them for later starts.
///
/// The text is a stored format. NUL separates its fields: the working directory, the place, and `KEY=VALUE` for each
/// option, with a dotted key.
///
/// @param directory what relative paths refer to
/// @param place the absolute path or the URI of the storage
record ChildDefinition(Path directory, String place, List<String> fields) {
    /// The state file has little space for the definitions of all children.
    private static final int BYTES_MAX = 2048;

    /// The options that each start decides.
    private static final Pattern TRANSIENT =
            Pattern.compile("([\\w.-]+\\.)?(node-name|read-only|auto-read-only|force-share|cache\\.no-flush)=.*");

    private static final Pattern SECRET = Pattern.compile("([\\w.-]+\\.)?(x-tls-key|cookie|(proxy-)?password)=.*");

    /// A driver, or none for a server's address, and one of its options that name a local path.
    private static final Pattern PATH = Pattern.compile(
            "(file|host_device) filename|(nbd)? path| socket|rbd conf|gluster logfile|blkdebug config|https cainfo");

    /// The beginning of a relative path in an NBD URI.
    private static final String URI_PATH = "([?&](?:socket|tls-certificates|tls-psk-file)=)(?!/|%2[Ff])";

    /// Returns the text for a child, or an empty one if that would contain a secret or be too long.
    static String format(String place, Options child) {
        List<String> fields =
                flatten("", child).filter(TRANSIENT.asMatchPredicate().negate()).toList();
        boolean hasSecret = fields.stream()
                .anyMatch(it -> SECRET.matcher(it).matches() || !Urls.redact(it).equals(it));
        String text = String.join("\0", Path.of("").toAbsolutePath().toString(), place, String.join("\0", fields));
        return hasSecret || text.getBytes(UTF_8).length > BYTES_MAX ? "" : text;
    }

    /// @param prefix the dotted key of the value with a final dot, or empty at the top
    private static Stream<String> flatten(String prefix, Option value) {
        String key = prefix.replaceFirst("\\.$", "=");
        return switch (value) {
            case Options tree ->
                tree.values().entrySet().stream().flatMap(it -> flatten(prefix + it.getKey() + ".", it.getValue()));
            case Option.Items(List<Option> items) ->
                IntStream.range(0, items.size()).boxed().flatMap(it -> flatten(prefix + it + ".", items.get(it)));
            case Option.Text(String text) -> Stream.of(key + text);
            case Option.Whole(long number) -> Stream.of(key + number);
            case Option.Bool bool -> Stream.of(key + (bool.value() ? "on" : "off"));
            case Option.Nothing _ -> Stream.of(key);
        };
    }

    static ChildDefinition parse(String text) {
        List<String> parts = List.of(text.split("\0"));
        return new ChildDefinition(Path.of(parts.getFirst()), parts.get(1), parts.subList(2, parts.size()));
    }

    /// Returns the options. In the same working directory they are unchanged, so that the child keeps its name.
    Options options() {
        boolean isElsewhere = !directory.equals(Path.of("").toAbsolutePath());
        Options tree = Options.EMPTY;
        for (String field : fields) {
            String[] pair = field.split("=", 2);
            tree = tree.with(pair[0], isElsewhere ? absolute(pair[0], pair[1]) : pair[1]);
        }
        return tree;
    }

    private String absolute(String key, String value) {
        int name = key.lastIndexOf('.') + 1;
        String driverField = key.substring(0, name) + "driver=";
        String driver = fields.stream()
                .filter(it -> it.startsWith(driverField))
                .map(it -> it.substring(driverField.length()))
                .findFirst()
                .orElse("");
        if (key.substring(name).equals("uri")) {
            String encoded = URLEncoder.encode(directory + "/", UTF_8).replace("+", "%20");
            return value.replaceAll(URI_PATH, "$1" + encoded);
        }
        boolean isPath = PATH.matcher(driver + " " + key.substring(name)).matches();
        return isPath && !value.isEmpty() ? directory.resolve(value).toString() : value;
    }

    /// Returns a plan for options that are invalid at present, such as those with a missing secret. It has the child's
    /// place and fails to open, so that the quorum starts without the child.
    Plan failingPlan(BlockException cause) {
        var failure = new BlockException(
                cause.kind(),
                ("cannot open %s, which `lockstep quorum replace` has added: %s. Define the objects that it needs with"
                                + " --object, or replace it again")
                        .formatted(place, cause.getMessage()),
                cause);
        String driver = place.startsWith("/") ? "file" : "";
        var common = new NodeOptions.Common("", Inherited.NOTHING);
        return new Plan.Known(options(), "", driver, place, common, List.of(), List.of(), List.of(), () -> {
            throw failure;
        });
    }
}
