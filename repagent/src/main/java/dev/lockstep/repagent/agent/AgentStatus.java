package dev.lockstep.repagent.agent;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.util.List;
import java.util.Locale;

/// How far the hub is.
///
/// @param problem why there is no connection, or what cannot be read; mostly empty
/// @param behindMillis how old the newest moment is that the hub has for good; -1 if this agent has
///     not seen one
/// @param waitingBytes what waits to be sent
/// @param staleBytes what the hub has to read before it has a moment of the machine again
public record AgentStatus(
        String machine,
        String hub,
        State state,
        String problem,
        long behindMillis,
        long waitingBytes,
        long staleBytes,
        List<String> volumes) {
    /// The same for programs.
    Options options() {
        return Options.EMPTY
                .with("machine", machine)
                .with("hub", hub)
                .with("state", state.name().toLowerCase(Locale.ROOT))
                .with("problem", problem)
                .with("behind-ms", new Option.Whole(behindMillis))
                .with("waiting-bytes", new Option.Whole(waitingBytes))
                .with("stale-bytes", new Option.Whole(staleBytes))
                .with(
                        "volumes",
                        new Option.Items(
                                volumes.stream().<Option>map(Option.Text::new).toList()));
    }

    /// In one word.
    public enum State {
        /// There is no connection. What is written is remembered, and sent later.
        AWAY,
        /// The machine runs at the hub, which brings the disks here up to date.
        RETURNING,
        /// The hub reads what it lacks.
        SYNCHRONISING,
        /// The hub gets every write, but has nothing of the last 10 seconds for good.
        BEHIND,
        /// The hub gets every write.
        PROTECTED
    }
}
