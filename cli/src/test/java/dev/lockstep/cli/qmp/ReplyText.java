package dev.lockstep.cli.qmp;

import dev.lockstep.backup.Retention;
import dev.lockstep.block.Checkout;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Describes a QMP reply in Markdown. Names and types come from an actual reply, and meanings from the `@param` tags
/// of the records that it was made from.
final class ReplyText {
    private ReplyText() {}

    /// Returns the description, or an empty string for the reply `{}`.
    ///
    /// @param records the records whose components are members of the reply's objects
    static String describe(JsonNode reply, List<Class<?>> records) {
        JsonNode object = reply.isArray() ? reply.required(0) : reply;
        List<Field> fields = members(object, records);
        return fields.isEmpty() ? "" : Field.describe(reply.isArray() ? "Reply: a list of" : "Reply:", fields);
    }

    /// Returns a value of the type in which nothing is null and every list has one element.
    static Object sample(Type type) {
        if (type instanceof ParameterizedType list) {
            return List.of(sample(list.getActualTypeArguments()[0]));
        }
        if (type.equals(Schedule.class)) {
            // Its constructor rejects empty values.
            return new Schedule(
                    "kind", Target.ALL, 1, new Schedule.Keep(new Retention(0, 0, 0, 0, 0), "UTC"), Map.of());
        }
        Class<?> plain = (Class<?>) type;
        if (plain.isEnum()) {
            return plain.getEnumConstants()[0];
        }
        return plain.isRecord()
                ? sampleRecord(plain)
                : switch (plain.getSimpleName()) {
                    case "String" -> "";
                    case "boolean", "Boolean" -> false;
                    case "int", "Integer" -> 0;
                    case "long", "Long" -> 0L;
                    case "double" -> 0.0;
                    default -> throw new AssertionError("no sample of " + type);
                };
    }

    private static Object sampleRecord(Class<?> record) {
        List<RecordComponent> components = List.of(record.getRecordComponents());
        try {
            var constructor = record.getDeclaredConstructor(
                    components.stream().map(RecordComponent::getType).toArray(Class<?>[]::new));
            constructor.setAccessible(true);
            return constructor.newInstance(components.stream()
                    .map(component -> sample(component.getGenericType()))
                    .toArray());
        } catch (ReflectiveOperationException e) {
            throw new LinkageError(record.getName(), e);
        }
    }

    private static List<Field> members(JsonNode object, List<Class<?>> records) {
        List<Field> fields = new ArrayList<>();
        for (Map.Entry<String, JsonNode> member : object.properties()) {
            Optional<RecordComponent> component = component(member.getKey(), records);
            JsonNode value = member.getValue();
            if (value.isNull() || (value.isArray() && value.isEmpty())) {
                Type type = component
                        .orElseThrow(() -> new AssertionError("unknown type of " + member.getKey()))
                        .getGenericType();
                value = Json.of(Map.of("value", sample(type))).required("value");
            }
            boolean nullable = component
                    .filter(it -> it.getAnnotatedType().isAnnotationPresent(Nullable.class))
                    .isPresent();
            fields.add(new Field(
                    member.getKey(),
                    type(value) + (nullable ? " or null" : ""),
                    component.map(ReplyText::meaning).orElse(""),
                    members(
                            value.isArray() ? value.required(0) : value,
                            component.stream()
                                    .<Class<?>>map(ReplyText::elementType)
                                    .toList())));
        }
        return fields;
    }

    /// Finds the component of a member. `waiting-bytes` matches `waitingBytes`, and `behind-ms` matches
    /// `behindMillis`.
    private static Optional<RecordComponent> component(String key, List<Class<?>> records) {
        String name = key.replace("-ms", "Millis").replace("-", "");
        return records.stream()
                .filter(Class::isRecord)
                .flatMap(record -> Arrays.stream(record.getRecordComponents()))
                .filter(component -> component.getName().equalsIgnoreCase(name))
                .findFirst();
    }

    private static Class<?> elementType(RecordComponent component) {
        return component.getGenericType() instanceof ParameterizedType list
                ? (Class<?>) list.getActualTypeArguments()[0]
                : component.getType();
    }

    private static String type(JsonNode value) {
        return switch (value.getNodeType()) {
            case ARRAY -> "[" + type(value.required(0)) + "]";
            case OBJECT -> "object";
            case BOOLEAN -> "bool";
            case NUMBER -> value.isIntegralNumber() ? "int" : "number";
            case STRING -> "str";
            default -> throw new AssertionError("unexpected value " + value);
        };
    }

    /// Returns the text of the component's `@param` tag as a sentence, or an empty string if it has none.
    private static String meaning(RecordComponent component) {
        Class<?> record = component.getDeclaringRecord();
        String source = source(record.getNestHost());
        String comment = source.substring(0, source.indexOf("record " + record.getSimpleName() + "("));
        comment = comment.substring(comment.lastIndexOf("\n\n"));
        Matcher tag = Pattern.compile("@param " + component.getName() + " (.*(\n */// +[^@ ].*)*)")
                .matcher(comment);
        if (!tag.find()) {
            return "";
        }
        String text = tag.group(1).replaceAll("\n */// +", " ");
        return text.substring(0, 1).toUpperCase(Locale.ROOT) + text.substring(1) + ".";
    }

    private static String source(Class<?> type) {
        String file = "src/main/java/" + type.getName().replace('.', '/') + ".java";
        try {
            return Files.readString(Checkout.modules().stream()
                    .map(module -> Checkout.ROOT.resolve(module, file))
                    .filter(Files::exists)
                    .findFirst()
                    .orElseThrow());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
