package dev.lockstep.control.object;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.Option;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.ObjectType;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.Arrays;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.StringNode;

/// The commands of QEMU's object model (QOM). An object's path is `/objects/ID`, or just its ID.
@SuppressWarnings("InvalidBlockTag")
public final class QomCommands {
    private static final String OBJECTS = "/objects";

    private final UserObjects objects;

    /// Arguments of `qom-list`.
    record Place(String path) {}

    /// Arguments of `qom-get`.
    record Property(String path, String property) {}

    /// Arguments of `qom-set`.
    record Change(
            String path,

            @Argument("The property name. Only `limits` of a throttle group can be changed with any effect.")
            String property,

            JsonNode value) {}

    /// Arguments of `qom-list-types`.
    record Kinds(
            @Argument(name = "implements") @Nullable String parent,

            @Argument(name = "abstract", value = "Ignored: there are no abstract types.") @Nullable
            Boolean withoutObjects) {}

    /// Arguments of `qom-list-properties`.
    record Kind(String typename) {}

    public QomCommands(UserObjects objects) {
        this.objects = objects;
    }

    public List<Command<?>> commands() {
        return List.of(
                new Command<>("qom-list", Place.class, asked -> list(asked.path())),
                new Command<>(
                        "qom-get",
                        "Returns the value of a property, except a secret's `data`.",
                        Property.class,
                        this::get),
                Command.action("qom-set", Change.class, this::set),
                new Command<>("qom-list-types", Kinds.class, this::types),
                new Command<>("qom-list-properties", Kind.class, asked -> properties(type(asked.typename()))));
    }

    private ArrayNode list(String path) throws QmpException {
        ArrayNode found = Json.array();
        if (path.equals("/")) {
            add(found, "type", "string");
            add(found, "objects", "child<container>");
        } else if (path.equals(OBJECTS)) {
            add(found, "type", "string");
            objects.types().forEach((id, type) -> add(found, id, "child<%s>".formatted(type.label())));
        } else {
            return properties(type(path, id(path)));
        }
        return found;
    }

    private JsonNode get(Property asked) throws QmpException {
        String id = id(asked.path());
        ObjectType type = type(asked.path(), id);
        if (asked.property().equals("type")) {
            return StringNode.valueOf(type.label());
        }
        checkProperty(type, asked.property());
        if (type == ObjectType.SECRET && asked.property().equals("data")) {
            throw new QmpException("Property 'secret.data' is not readable");
        }
        Option value = objects.property(id, asked.property());
        return value == null ? StringNode.valueOf("") : JsonOptions.json(value);
    }

    private void set(Change asked) throws QmpException, BlockException {
        String id = id(asked.path());
        checkProperty(type(asked.path(), id), asked.property());
        objects.change(id, asked.property(), JsonOptions.value(asked.value()));
    }

    private ArrayNode types(Kinds asked) {
        ArrayNode found = Json.array();
        String parent = asked.parent();
        Arrays.stream(ObjectType.values())
                .filter(type -> parent == null
                        || List.of("object", "user-creatable", type.parent(), type.label())
                                .contains(parent))
                .forEach(type -> found.addObject().put("name", type.label()).put("parent", type.parent()));
        return found;
    }

    private static ArrayNode properties(ObjectType type) {
        ArrayNode found = Json.array();
        add(found, "type", "string");
        type.properties().forEach((name, kind) -> add(found, name, kind));
        return found;
    }

    private static void add(ArrayNode found, String name, String type) {
        found.addObject().put("name", name).put("type", type);
    }

    private static String id(String path) {
        return path.startsWith(OBJECTS + "/") ? path.substring(OBJECTS.length() + 1) : path;
    }

    private ObjectType type(String path, String id) throws QmpException {
        ObjectType type = objects.types().get(id);
        if (type == null) {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "Device '%s' not found".formatted(path));
        }
        return type;
    }

    private static ObjectType type(String name) throws QmpException {
        try {
            return ObjectType.of(name);
        } catch (IllegalArgumentException _) {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "Class '%s' not found".formatted(name));
        }
    }

    private static void checkProperty(ObjectType type, String property) throws QmpException {
        if (!type.properties().containsKey(property)) {
            throw new QmpException("Property '%s.%s' not found".formatted(type.label(), property));
        }
    }
}
