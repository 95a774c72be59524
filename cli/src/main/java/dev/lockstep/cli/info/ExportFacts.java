package dev.lockstep.cli.info;

import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.client.RemoteExport;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The information that `lockstep info` prints about one export.
///
/// @param uri the export's URI
/// @param name the name in the server's listing
/// @param description empty if there is none
/// @param export the server's description of the export, or null if it rejected the query
/// @param content the identified content, or null if it was not probed or is unknown
record ExportFacts(
        NbdUri uri,
        String name,
        String description,
        @Nullable RemoteExport export,
        @Nullable String content) {

    /// The transmission flags, with the names and in the order of the output.
    private static final Map<String, Integer> CAN = can();

    private static Map<String, Integer> can() {
        Map<String, Integer> names = new LinkedHashMap<>();
        names.put("can_block_status_payload", NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD);
        names.put("can_cache", NbdProtocol.FLAG_SEND_CACHE);
        names.put("can_df", NbdProtocol.FLAG_SEND_DF);
        names.put("can_fast_zero", NbdProtocol.FLAG_SEND_FAST_ZERO);
        names.put("can_flush", NbdProtocol.FLAG_SEND_FLUSH);
        names.put("can_fua", NbdProtocol.FLAG_SEND_FUA);
        names.put("can_multi_conn", NbdProtocol.FLAG_CAN_MULTI_CONN);
        names.put("can_trim", NbdProtocol.FLAG_SEND_TRIM);
        names.put("can_zero", NbdProtocol.FLAG_SEND_WRITE_ZEROES);
        return names;
    }

    /// Aliases of feature names, apart from differences in case and separators.
    private static final Map<String, String> SPELLINGS = Map.of(
            "sr", "structured-reply",
            "structured", "structured-reply",
            "structured-replies", "structured-reply",
            "eh", "extended-headers",
            "extended-header", "extended-headers",
            "readonly", "read-only",
            "fastzero", "fast-zero",
            "multiconn", "multi-conn");

    /// Returns a copy with the given content description.
    ExportFacts withContent(@Nullable String words) {
        return new ExportFacts(uri, name, description, export, words);
    }

    /// Returns whether the export has the feature of `--can NAME` or `--is NAME`, or null if the name is unknown.
    static @Nullable Boolean answer(String asked, RemoteExport export, boolean encrypted) {
        String plain = asked.toLowerCase(Locale.ROOT).replaceAll("[ _]", "-");
        String question = SPELLINGS.getOrDefault(plain, plain);
        return switch (question) {
            case "connect", "read" -> true;
            case "write" -> !export.has(NbdProtocol.FLAG_READ_ONLY);
            case "read-only" -> export.has(NbdProtocol.FLAG_READ_ONLY);
            case "tls" -> encrypted;
            case "rotational" -> export.has(NbdProtocol.FLAG_ROTATIONAL);
            case "structured-reply" -> export.headers() != HeaderStyle.SIMPLE;
            case "extended-headers" -> export.headers() == HeaderStyle.EXTENDED;
            default -> {
                Integer flag = CAN.get("can_" + question.replace('-', '_'));
                yield flag == null ? null : can(export, flag);
            }
        };
    }

    /// A flag counts only if the feature that it depends on is present.
    private static boolean can(RemoteExport export, int flag) {
        return export.has(flag)
                && switch (flag) {
                    case NbdProtocol.FLAG_SEND_DF -> export.headers() != HeaderStyle.SIMPLE;
                    case NbdProtocol.FLAG_SEND_FAST_ZERO -> export.has(NbdProtocol.FLAG_SEND_WRITE_ZEROES);
                    default -> true;
                };
    }

    /// The properties common to text and JSON output, in output order.
    Map<String, Object> properties() {
        Map<String, Object> properties = new LinkedHashMap<>();
        RemoteExport known = export;
        if (known == null) {
            return properties;
        }
        properties.put("is_rotational", known.has(NbdProtocol.FLAG_ROTATIONAL));
        properties.put("is_read_only", known.has(NbdProtocol.FLAG_READ_ONLY));
        CAN.forEach((name, flag) -> properties.put(name, can(known, flag)));
        OptionReply.InfoBlockSize sizes = known.blockSizes();
        if (sizes != null) {
            properties.put("block_size_minimum", (long) sizes.minimum());
            properties.put("block_size_preferred", (long) sizes.preferred());
            properties.put("block_size_maximum", sizes.maximum());
        }
        return properties;
    }

    /// The names of its metadata contexts.
    List<String> contexts() {
        return export == null
                ? List.of()
                : export.contexts().stream().map(OptionReply.MetaContext::name).toList();
    }
}
