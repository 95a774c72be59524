package dev.lockstep.colo.protocol;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Converts the state machine's values to and from the JSON of the commands between nodes.
///
/// Every reading method throws a [QmpException] for a missing or malformed member.
public final class LinkJson {
    private LinkJson() {}

    public static ObjectNode encode(Identity identity) {
        ObjectNode json = Json.object();
        json.put("pair", identity.pair().toString());
        json.put("generation", identity.generation().toString());
        ArrayNode ancestors = json.putArray("ancestors");
        identity.ancestors().forEach(ancestor -> ancestors.add(ancestor.toString()));
        return json.put("epoch", identity.epoch());
    }

    public static Identity identity(JsonNode json) throws QmpException {
        List<Nonce> ancestors = new ArrayList<>();
        for (JsonNode ancestor : member(json, "ancestors")) {
            ancestors.add(nonce(ancestor.asString("")));
        }
        long epoch = integer(json, "epoch");
        if (epoch < 0 || ancestors.size() > Identity.ANCESTORS_MAX) {
            throw new QmpException("invalid identity: " + json);
        }
        return new Identity(nonce(json, "pair"), nonce(json, "generation"), ancestors, epoch);
    }

    public static ObjectNode encode(Ownership owner) {
        return Json.object()
                .put("term", owner.term())
                .put("group", owner.group().toString());
    }

    public static Optional<Ownership> ownership(@Nullable JsonNode json) throws QmpException {
        return json == null
                ? Optional.empty()
                : Optional.of(new Ownership(integer(json, "term"), nonce(json, "group")));
    }

    static ObjectNode encode(DurableRecord record) {
        ObjectNode json = Json.object();
        json.put("standing", label(record.standing()));
        json.set("identity", encode(record.identity()));
        return json.put("open", record.open()).put("volatile-buffers", record.volatileBuffers());
    }

    static Optional<DurableRecord> record(@Nullable JsonNode json) throws QmpException {
        if (json == null) {
            return Optional.empty();
        }
        return Optional.of(new DurableRecord(
                constant(Standing.class, json, "standing"),
                identity(member(json, "identity")),
                bool(json, "open"),
                bool(json, "volatile-buffers")));
    }

    public static String label(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    static <E extends Enum<E>> E constant(Class<E> type, JsonNode json, String name) throws QmpException {
        String text = member(json, name).asString("");
        for (E constant : type.getEnumConstants()) {
            if (label(constant).equals(text)) {
                return constant;
            }
        }
        throw new QmpException("'%s' is not a value of '%s'".formatted(text, name));
    }

    public static Nonce nonce(JsonNode json, String name) throws QmpException {
        return nonce(member(json, name).asString(""));
    }

    private static Nonce nonce(String text) throws QmpException {
        try {
            return Nonce.parse(text);
        } catch (IllegalArgumentException e) {
            throw new QmpException(String.valueOf(e.getMessage()));
        }
    }

    static boolean bool(JsonNode json, String name) throws QmpException {
        JsonNode value = member(json, name);
        if (!value.isBoolean()) {
            throw new QmpException("'%s' must be true or false".formatted(name));
        }
        return value.booleanValue();
    }

    public static long integer(JsonNode json, String name) throws QmpException {
        JsonNode value = member(json, name);
        if (!value.isIntegralNumber() || !value.canConvertToLong()) {
            throw new QmpException("'%s' must be an integer".formatted(name));
        }
        return value.longValue();
    }

    public static byte[] binary(JsonNode json, String name) throws QmpException {
        try {
            return member(json, name).binaryValue();
        } catch (JacksonException _) {
            throw new QmpException("'%s' must be a Base64 string".formatted(name));
        }
    }

    public static JsonNode member(JsonNode json, String name) throws QmpException {
        JsonNode value = json.get(name);
        if (value == null) {
            throw new QmpException("'%s' is missing".formatted(name));
        }
        return value;
    }
}
