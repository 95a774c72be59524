package dev.lockstep.repagent.agent;

import dev.lockstep.colo.Release;
import dev.lockstep.control.Command;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.QmpServer;
import java.time.InstantSource;
import java.util.List;

/// Creates the QMP monitor of `lockstep agent`. `docs/qmp.md` lists its commands.
///
/// @hidden
@SuppressWarnings("InvalidBlockTag")
public final class AgentMonitor {
    private AgentMonitor() {}

    /// Returns a monitor that is not listening yet. The caller closes it.
    ///
    /// @param quit runs when a client sends `quit`
    public static QmpServer create(Agent agent, Runnable quit) {
        QmpServer server = new QmpServer(Release.qmpVersion(), InstantSource.system());
        List.of(
                        Command.query(
                                "query-agent",
                                "Returns the agent's state and replication lag.",
                                _ -> JsonOptions.json(agent.status())),
                        Command.action(
                                "quit",
                                "Stops the agent. The hub gets 5 seconds to acknowledge the last writes.",
                                Command.Nothing.class,
                                _ -> quit.run()))
                .forEach(command -> command.register(server));
        return server;
    }
}
