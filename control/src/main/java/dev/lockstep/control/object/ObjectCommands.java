package dev.lockstep.control.object;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.export.ExportCommands;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.ObjectType;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.QmpException;
import java.util.List;

/// The commands that add and remove objects, such as secrets and throttle groups.
@SuppressWarnings("InvalidBlockTag")
public final class ObjectCommands {
    private final UserObjects objects;
    private final NodeCommands nodes;
    private final ExportCommands exports;

    /// Arguments of `object-add`.
    record Definition(
            @Argument("The object type. qom-list-properties lists its other properties.")
            ObjectType qomType,

            String id,
            Options all) {}

    /// Arguments of `object-del`.
    record Removal(String id) {}

    public ObjectCommands(UserObjects objects, NodeCommands nodes, ExportCommands exports) {
        this.objects = objects;
        this.nodes = nodes;
        this.exports = exports;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action("object-add", Definition.class, this::add),
                Command.action("object-del", Removal.class, this::delete));
    }

    private void add(Definition definition) throws QmpException, BlockException {
        if (objects.has(definition.id())) {
            throw new QmpException(
                    "attempt to add duplicate property '%s' to object (type 'container')".formatted(definition.id()));
        }
        HeapSpace.require(0, "object '%s'".formatted(definition.id()), "Remove others");
        boolean added = false;
        try {
            objects.add(definition.all());
            added = true;
        } finally {
            if (!added) {
                objects.remove(definition.id());
            }
        }
    }

    private void delete(Removal removal) throws QmpException {
        String id = removal.id();
        if (!objects.has(id)) {
            throw new QmpException("object '%s' not found".formatted(id));
        }
        if (nodes.usesObject(id) || exports.usesObject(id)) {
            throw new QmpException("object '%s' is in use, can not be deleted".formatted(id));
        }
        objects.remove(id);
    }
}
