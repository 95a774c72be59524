package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.lookup.Devices;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.io.Session;
import dev.lockstep.qmp.QmpException;
import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.StringNode;

/// `human-monitor-command`, of whose commands only `qemu-io NODE "COMMAND"` is supported.
@SuppressWarnings("InvalidBlockTag")
public final class HumanCommands {
    /// `-d` marks a device ID or path, which is recognized without it too.
    private static final Pattern IO =
            Pattern.compile("\\s*qemu-io\\s+(?:-d\\s+)?(?:/machine/peripheral/)?(\\S+)\\s+(?:\"(.*)\"|(.*?))\\s*");

    private final Names names;
    private final NodeCommands nodes;

    /// Arguments of `human-monitor-command`.
    record Line(
            String commandLine,
            @Argument("Ignored.") @Nullable Long cpuIndex) {}

    public HumanCommands(Names names, NodeCommands nodes) {
        this.names = names;
        this.nodes = nodes;
    }

    public List<Command<?>> commands() {
        return List.of(new Command<>(
                "human-monitor-command",
                "Runs a `lockstep io` command on a disk. Its output goes to the daemon's standard output."
                        + " The reply is an error message if the command could not be run, and otherwise empty.",
                Line.class,
                line -> StringNode.valueOf(run(line.commandLine()))));
    }

    private String run(String line) throws InterruptedException, BlockException {
        Matcher io = IO.matcher(line);
        if (!io.matches()) {
            return "unknown command: '%s'\r\n".formatted(line.strip().split(" ", 2)[0]);
        }
        String command = io.group(2) == null ? io.group(3) : io.group(2);
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        Session session = new Session(System.out, new PrintStream(errors, true, StandardCharsets.UTF_8), List.of());
        Gate edge;
        try {
            Node node = names.node(io.group(1), io.group(1));
            Gate device = names.devices().edge(io.group(1));
            boolean writes = session.writes(command);
            if (writes && device == null) {
                nodes.requireChangeable(node);
            }
            boolean reopened = writes && device != null && isReopened(device, node);
            String user = reopened ? Devices.user(io.group(1)) : "qemu-io";
            edge = device != null && !reopened ? device : names.graph().connect(node, user, Access.shared(!writes));
            session.use(new NodeDisk(names.graph(), nodes, node, node.filtered(edge)));
        } catch (QmpException | BlockException e) {
            return "Error: %s\r\n".formatted(e.getMessage());
        }
        try {
            session.run(command);
        } finally {
            end(session, edge);
        }
        return errors.toString(StandardCharsets.UTF_8)
                .replace("lockstep io: ", "")
                .replace("\n", "\r\n");
    }

    /// Returns whether a device has a read-only edge to a node that has since become writable.
    private static boolean isReopened(Gate device, Node node) {
        return device.capabilities().readOnly() && !node.device().capabilities().readOnly();
    }

    /// Asynchronous requests keep the edge until they complete.
    private void end(Session session, Gate edge) {
        if (session.isBusy()) {
            Thread.ofVirtual().name("end of qemu-io").start(() -> awaitEnd(session, edge));
        } else {
            disconnect(edge);
        }
    }

    /// A device's own edge stays connected.
    private void disconnect(Gate edge) {
        if (names.devices().all().stream().noneMatch(device -> edge.equals(device.edge()))) {
            ClientWrites.disconnect(names.graph(), edge);
        }
    }

    private void awaitEnd(Session session, Gate edge) {
        try {
            session.awaitBeside();
            disconnect(edge);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
