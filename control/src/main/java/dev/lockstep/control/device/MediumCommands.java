package dev.lockstep.control.device;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.export.ExportCommands;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Devices;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The commands for removable media: CDs and floppies.
@SuppressWarnings("InvalidBlockTag")
public final class MediumCommands {
    /// The event for a tray that was opened or closed.
    public static final String MOVED = "DEVICE_TRAY_MOVED";

    private static final Set<String> DRIVES = Set.of("floppy", "ide-cd", "none", "scsi-cd", "sd", "usb-storage");

    private final Names names;
    private final DeviceCommands devices;
    private final ExportCommands exports;
    private final JobCommands jobs;
    private final BiConsumer<String, ObjectNode> events;
    private final Set<String> openTrays = ConcurrentHashMap.newKeySet();

    /// Arguments of the commands that may move a tray.
    record Drive(
            @Nullable String device,
            @Nullable String id,

            @Argument(value = "Ignored: no guest can lock the tray.", otherwise = "false")
            boolean force) {}

    /// Arguments of `blockdev-remove-medium`.
    record Removal(String id) {}

    /// Arguments of `blockdev-insert-medium`.
    record Insertion(String id, String nodeName) {}

    public MediumCommands(
            Names names,
            DeviceCommands devices,
            ExportCommands exports,
            JobCommands jobs,
            BiConsumer<String, ObjectNode> events) {
        this.names = names;
        this.devices = devices;
        this.exports = exports;
        this.jobs = jobs;
        this.events = events;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.action("eject", Drive.class, this::eject),
                Command.action("blockdev-open-tray", Drive.class, asked -> move(drive(asked), true)),
                Command.action("blockdev-close-tray", Drive.class, asked -> move(drive(asked), false)),
                Command.action("blockdev-remove-medium", Removal.class, asked -> remove(drive(asked.id()))),
                Command.action("blockdev-insert-medium", Insertion.class, this::insert));
    }

    private Devices.Device drive(Drive asked) throws QmpException {
        String id = asked.id() == null ? asked.device() : asked.id();
        if (id == null) {
            throw new QmpException("Need exactly one of 'device' and 'id'");
        }
        return drive(id);
    }

    private Devices.Device drive(String id) throws QmpException {
        Devices.Device found = devices.named(id);
        if (!DRIVES.contains(found.driver())) {
            throw new QmpException("Device '%s' is not removable".formatted(id));
        }
        return found;
    }

    private void eject(Drive asked) throws IOException, InterruptedException {
        Devices.Device drive = drive(asked);
        move(drive, true);
        remove(drive);
    }

    private void move(Devices.Device drive, boolean open) {
        boolean moved = open ? openTrays.add(drive.id()) : openTrays.remove(drive.id());
        if (moved && drive.driver().endsWith("-cd")) {
            events.accept(
                    MOVED, Json.object().put("device", "").put("id", drive.id()).put("tray-open", open));
        }
    }

    private void remove(Devices.Device drive) throws IOException, InterruptedException {
        checkOpen(drive);
        Node disk = names.disk(drive.edge());
        if (disk != null) {
            jobs.requireFree(disk.name(), drive.id());
            exports.end(drive.id());
            names.devices().empty(drive);
        }
    }

    private void insert(Insertion asked) throws QmpException, BlockException {
        Devices.Device drive = drive(asked.id());
        checkOpen(drive);
        if (drive.edge() != null) {
            throw new QmpException("There already is a medium in device '%s'".formatted(drive.id()));
        }
        Gate edge = devices.connect(drive, names.node(asked.nodeName()), false);
        names.devices().insert(drive, edge);
    }

    private void checkOpen(Devices.Device drive) throws QmpException {
        if (drive.driver().endsWith("-cd") && !openTrays.contains(drive.id())) {
            throw new QmpException("Tray of device '%s' is not open".formatted(drive.id()));
        }
    }
}
