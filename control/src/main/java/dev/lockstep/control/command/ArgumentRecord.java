package dev.lockstep.control.command;

import dev.lockstep.block.open.Options;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.ArgumentType;
import dev.lockstep.qmp.ArgumentType.Choice;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.ArgumentType.TextOr;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.Parameter;
import java.io.IOException;
import java.lang.reflect.Constructor;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.BooleanNode;
import tools.jackson.databind.node.LongNode;
import tools.jackson.databind.node.ObjectNode;
import tools.jackson.databind.node.StringNode;

/// Maps a command's JSON arguments to a record: the component `nodeName` is the argument
/// `node-name`. Components may be strings, numbers, booleans, enums, records, lists of these,
/// [Options] for any object, and [JsonNode] for any value. A `@Nullable` component is optional.
///
/// The components of a nested record that is marked [Base] are arguments of the command itself.
///
/// A component named `all` receives the whole object. A record can thus declare some members and
/// leave the others to a driver.
@SuppressWarnings("InvalidBlockTag")
public final class ArgumentRecord<A extends Record> {
    private static final String WHOLE = "all";

    /// A host has a monitor for each volume, and reads the arguments of some commands thousands of times a second.
    private static final ClassValue<ArgumentRecord<?>> KNOWN = new ClassValue<>() {
        @Override
        protected ArgumentRecord<?> computeValue(Class<?> type) {
            return new ArgumentRecord<>(type.asSubclass(Record.class));
        }
    };

    private final Class<A> type;
    private final RecordComponent[] components;
    private final List<String> labels;

    // Computed at their first use.
    private volatile @Nullable List<Parameter> parameters;
    private volatile @Nullable Constructor<A> constructor;

    public ArgumentRecord(Class<A> type) {
        this.type = type;
        this.components = type.getRecordComponents();
        this.labels = Arrays.stream(components).map(ArgumentRecord::label).toList();
    }

    /// Returns the shared instance for a record.
    @SuppressWarnings("unchecked")
    static <A extends Record> ArgumentRecord<A> of(Class<A> type) {
        return (ArgumentRecord<A>) KNOWN.get(type);
    }

    /// Returns the schema type of the record.
    public Structure structure(String name) {
        List<Parameter> members = parameters;
        if (members == null) {
            members = List.copyOf(describeMembers());
            parameters = members;
        }
        return new Structure(name, members, Arrays.stream(components).anyMatch(this::isWhole));
    }

    private List<Parameter> describeMembers() {
        List<Parameter> members = new ArrayList<>();
        for (RecordComponent component : components) {
            if (isBase(component)) {
                members.addAll(base(component).structure("").members());
            } else if (!isWhole(component)) {
                Argument annotation = component.getAnnotation(Argument.class);
                boolean optional = component.getAnnotatedType().isAnnotationPresent(Nullable.class)
                        || (annotation != null && !annotation.otherwise().isEmpty());
                members.add(new Parameter(
                        label(component),
                        typeOf(component.getGenericType()),
                        optional,
                        annotation == null ? "" : meaning(annotation)));
            }
        }
        return members;
    }

    /// Creates the record from an object that matches [#structure].
    A read(JsonNode json) {
        @Nullable Object[] values = new @Nullable Object[components.length];

        for (int index = 0; index < values.length; index++) {
            RecordComponent component = components[index];

            if (isBase(component)) {
                values[index] = base(component).read(json);
                continue;
            }
            JsonNode given = isWhole(component) ? json : json.get(labels.get(index));
            JsonNode value = given == null ? otherwise(component) : given;
            values[index] = value == null ? null : value(component.getGenericType(), value);
        }
        try {
            return constructor().newInstance(values);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("the record " + type.getName(), e);
        }
    }

    private Constructor<A> constructor() throws NoSuchMethodException {
        Constructor<A> found = constructor;
        if (found == null) {
            found = type.getDeclaredConstructor(
                    Arrays.stream(components).map(RecordComponent::getType).toArray(Class<?>[]::new));
            found.setAccessible(true);
            constructor = found;
        }
        return found;
    }

    /// Returns the object from which a record would be read. It omits the components that are null or have their
    /// default.
    public static ObjectNode write(Record arguments) {
        ObjectNode json = Json.object();
        ArgumentRecord<?> known = of(arguments.getClass());
        for (int index = 0; index < known.components.length; index++) {
            RecordComponent component = known.components[index];
            Object value = component(arguments, component);
            if (value == null) {
                continue;
            }
            JsonNode otherwise = otherwise(component);
            if (isBase(component) || component.getName().equals(WHOLE)) {
                json.setAll((ObjectNode) json(value));
            } else if (otherwise == null || !value.equals(value(component.getGenericType(), otherwise))) {
                json.set(known.labels.get(index), json(value));
            }
        }
        return json;
    }

    private static JsonNode json(Object value) {
        return switch (value) {
            case JsonNode node -> node;
            case Record nested -> write(nested);
            case Enum<?> constant -> StringNode.valueOf(label(constant));
            case List<?> items ->
                Json.array().addAll(items.stream().map(ArgumentRecord::json).toList());
            case Long number -> LongNode.valueOf(number);
            case Boolean flag -> BooleanNode.valueOf(flag);
            default -> StringNode.valueOf((String) value);
        };
    }

    private static @Nullable Object component(Record arguments, RecordComponent component) {
        try {
            var accessor = component.getAccessor();
            accessor.setAccessible(true);
            return accessor.invoke(arguments);
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException("the component " + component, e);
        }
    }

    /// Returns the names of the arguments of a record that are not null.
    public static List<String> given(Record arguments) {
        return Stream.of(arguments.getClass().getRecordComponents())
                .filter(component -> component(arguments, component) != null)
                .map(ArgumentRecord::label)
                .toList();
    }

    private static boolean isBase(RecordComponent component) {
        return component.isAnnotationPresent(Base.class);
    }

    private static ArgumentRecord<?> base(RecordComponent component) {
        return of(component.getType().asSubclass(Record.class));
    }

    private static String label(RecordComponent component) {
        Argument annotation = component.getAnnotation(Argument.class);
        return annotation == null || annotation.name().isEmpty() ? label(component.getName()) : annotation.name();
    }

    /// Returns a component's QMP name.
    private static String label(String name) {
        return name.replaceAll("([a-z])([A-Z])", "$1-$2").toLowerCase(Locale.ROOT);
    }

    /// Returns an enum constant's QMP name.
    private static String label(Enum<?> constant) {
        return label(constant.name()).replace('_', '-');
    }

    private static String meaning(Argument annotation) {
        return annotation.otherwise().isEmpty()
                ? annotation.value()
                : "%s Default: %s."
                        .formatted(annotation.value(), annotation.otherwise().replace("\"", "`"));
    }

    private boolean isWhole(RecordComponent component) {
        return component.getName().equals(WHOLE);
    }

    private static @Nullable JsonNode otherwise(RecordComponent component) {
        Argument annotation = component.getAnnotation(Argument.class);
        if (annotation == null || annotation.otherwise().isEmpty()) {
            return null;
        }
        try {
            return Json.parse(annotation.otherwise());
        } catch (IOException e) {
            throw new IllegalStateException("the default of " + component, e);
        }
    }

    private static ArgumentType typeOf(Type type) {
        if (type instanceof ParameterizedType list) {
            return new ListOf(typeOf(list.getActualTypeArguments()[0]));
        }
        Class<?> plain = (Class<?>) type;
        if (plain.isEnum()) {
            return new Choice(
                    plain.getSimpleName(),
                    Stream.of(plain.getEnumConstants())
                            .map(constant -> label((Enum<?>) constant))
                            .toList());
        }
        if (plain.isRecord() && plain != Options.class) {
            Structure object = of(plain.asSubclass(Record.class)).structure(plain.getSimpleName());
            return plain.isAnnotationPresent(TextFor.class) ? new TextOr(object) : object;
        }
        return switch (plain.getSimpleName()) {
            case "String" -> Parameter.Type.STRING;
            case "long", "Long" -> Parameter.Type.INTEGER;
            case "boolean", "Boolean" -> Parameter.Type.BOOLEAN;
            case "Options" -> Parameter.Type.OBJECT;
            case "JsonNode" -> Parameter.Type.ANY;
            default -> throw new IllegalArgumentException("no argument can be a " + plain);
        };
    }

    private static Object value(Type type, JsonNode json) {
        if (type instanceof ParameterizedType list) {
            Type element = list.getActualTypeArguments()[0];
            List<Object> values = new ArrayList<>();
            json.forEach(item -> values.add(value(element, item)));
            return List.copyOf(values);
        }
        Class<?> plain = (Class<?>) type;
        if (plain.isEnum()) {
            return Stream.of(plain.getEnumConstants())
                    .filter(each -> label((Enum<?>) each).equals(json.stringValue(null)))
                    .findFirst()
                    .orElseThrow();
        }
        if (plain == Options.class) {
            return JsonOptions.of(json);
        }
        if (plain == JsonNode.class) {
            return json;
        }
        if (plain.isRecord()) {
            TextFor member = plain.getAnnotation(TextFor.class);
            return of(plain.asSubclass(Record.class))
                    .read(member != null && json.isString() ? Json.object().set(member.value(), json) : json);
        }
        return switch (plain.getSimpleName()) {
            case "String" -> Objects.requireNonNull(json.stringValue(null));
            case "long", "Long" -> json.longValue();
            default -> json.booleanValue();
        };
    }
}
