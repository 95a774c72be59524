package dev.lockstep.control.device;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.Devices;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.ImageText;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The commands that add and remove devices.
@SuppressWarnings("InvalidBlockTag")
public final class DeviceCommands {
    /// The event for a removed device.
    public static final String DELETED = "DEVICE_DELETED";

    private final Names names;
    private final Graph graph;
    private final Devices devices;
    private final NodeCommands nodes;
    private final BiConsumer<String, ObjectNode> events;

    /// Arguments of `device_add`.
    ///
    /// @param all includes `drive`: a node name, the ID of a device whose disk is shared, or the
    ///     definition of a node that is closed with the device
    @SuppressWarnings("InvalidParam") // The comment names an argument.
    record Addition(
            @Argument("The device model, such as `virtio-blk`. Any name is accepted.")
            String driver,

            @Nullable String id,
            @Argument(otherwise = "false") boolean shareRw,
            Options all) {}

    /// Arguments of `device_del`.
    record Removal(String id) {}

    public DeviceCommands(Names names, NodeCommands nodes, BiConsumer<String, ObjectNode> events) {
        this.names = names;
        this.graph = names.graph();
        this.devices = names.devices();
        this.nodes = nodes;
        this.events = events;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action(
                        "device_add",
                        "Attaches a disk to a device, as a guest's device would. `drive` is a node name or a node"
                                + " definition. The device ID follows the disk when a snapshot or filter is added above it.",
                        Addition.class,
                        this::add),
                Command.action("device_del", Removal.class, this::delete),
                Command.action(
                        "stop",
                        "Flushes all devices. There is no guest to stop: jobs and NBD clients continue.",
                        Command.Nothing.class,
                        _ -> flush()),
                Command.action(
                        "cont", "Does nothing. Accepted for compatibility with QEMU.", Command.Nothing.class, _ -> {}),
                Command.action(
                        "system_reset",
                        "Does nothing. Accepted for compatibility with QEMU.",
                        Command.Nothing.class,
                        _ -> {}));
    }

    private void flush() throws BlockException {
        for (Devices.Device device : devices.all()) {
            if (device.edge() != null) {
                device.edge().flush();
            }
        }
    }

    private void add(Addition asked) throws QmpException, BlockException {
        String id = asked.id() == null ? devices.freshId() : asked.id();
        if (devices.find(id) != null || graph.node(id) != null) {
            throw new QmpException("Duplicate device ID '%s'".formatted(id));
        }
        Devices.Device device =
                new Devices.Device(id, asked.driver(), null, new RequestStatistics(), iothread(asked.all()));
        devices.add(device.with(disk(asked, device)));
    }

    /// Returns the device's iothread, or else that of the controller whose bus it is on.
    private @Nullable String iothread(Options device) {
        if (device.find("iothread") instanceof Option.Text(String name)) {
            return name.isEmpty() ? null : name;
        }
        Devices.Device controller = device.find("bus") instanceof Option.Text(String bus)
                ? devices.find(bus.substring(0, Math.max(0, bus.lastIndexOf('.'))))
                : null;
        return controller == null ? null : controller.iothread();
    }

    private @Nullable Gate disk(Addition asked, Devices.Device device) throws QmpException, BlockException {
        return switch (asked.all().find("drive")) {
            case Option.Text(String name) -> {
                Devices.Device other = devices.find(name);
                yield other == null ? connect(device, names.node(name, name), asked.shareRw()) : other.edge();
            }
            case Options description -> {
                Node opened = nodes.open(ImageText.completed(description));
                Gate edge = connect(device, opened, asked.shareRw());
                graph.leaveToUsers(opened);
                yield edge;
            }
            case null, default -> null;
        };
    }

    /// Returns the device with this ID.
    Devices.Device named(String id) throws QmpException {
        Devices.Device found = devices.find(id);
        if (found == null) {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "Device '%s' not found".formatted(id));
        }
        return found;
    }

    /// Connects a device to a node.
    Gate connect(Devices.Device device, Node node, boolean shared) throws BlockException {
        Access access = new Access(node.device().capabilities().readOnly(), shared ? Sharing.ANYBODY : Sharing.NOBODY);
        try {
            if (!access.readOnly()) {
                nodes.requireChangeable(node);
            }
            nodes.switches().expectClient(node, !access.readOnly());
        } catch (IOException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
        return graph.connect(node, Devices.user(device.id()), access.servedBy(device.iothread()));
    }

    private void delete(Removal asked) throws QmpException {
        Devices.Device device = named(asked.id());
        boolean _ = devices.remove(device.id());
        String path = "/machine/peripheral/" + device.id();
        if (device.driver().startsWith("virtio-")) {
            events.accept(DELETED, Json.object().put("path", path + "/virtio-backend"));
        }
        events.accept(DELETED, Json.object().put("device", device.id()).put("path", path));
    }
}
