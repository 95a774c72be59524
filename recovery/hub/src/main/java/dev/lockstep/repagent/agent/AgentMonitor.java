package dev.lockstep.repagent.agent;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Creates the QMP monitor of `lockstep agent`. `docs/qmp.md` lists its commands.
@SuppressWarnings("InvalidBlockTag")
public final class AgentMonitor {
    private record Resize(
            @Argument("The name of the volume.") String volume,

            @Argument("The new size in bytes. Omit it for a block device that has already been extended.") @Nullable
            Long size) {}

    private AgentMonitor() {}

    /// Returns a monitor that is not listening yet. The caller closes it.
    ///
    /// @param disks the gates through which guests use the protected disks, by volume name
    /// @param quit runs when a client sends `quit`
    public static QmpServer create(Agent agent, Map<String, Gate> disks, Runnable quit) {
        QmpServer server = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
        List.of(
                        Command.query(
                                "query-agent",
                                "Returns the agent's state and replication lag.",
                                _ -> JsonOptions.json(agent.status())),
                        new Command<>(
                                "agent-resize",
                                "Grows a disk and its replica, and returns the new `size`. NBD clients see it when they reconnect.",
                                Resize.class,
                                given -> resize(disks, given)),
                        Command.action(
                                "quit",
                                "Stops the agent. The hub gets 5 seconds to acknowledge the last writes.",
                                Command.Nothing.class,
                                _ -> quit.run()))
                .forEach(command -> command.register(server));
        agent.sendEventsTo(server);
        return server;
    }

    private static JsonNode resize(Map<String, Gate> disks, Resize given) throws IOException {
        Gate disk = disks.get(given.volume());
        if (disk == null) {
            throw new QmpException("there is no volume '%s'. The volumes are: %s"
                    .formatted(given.volume(), String.join(", ", new TreeSet<>(disks.keySet()))));
        }
        if (given.size() != null && given.size() != disk.remeasure()) {
            disk.resize(given.size());
        }
        return Json.object().put("size", disk.remeasure());
    }
}
