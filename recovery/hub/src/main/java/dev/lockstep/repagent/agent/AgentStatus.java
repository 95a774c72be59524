package dev.lockstep.repagent.agent;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import java.util.List;
import java.util.Locale;

/// The state and replication lag of an agent.
///
/// @param problem why there is no connection, or what is wrong with a disk; usually empty
/// @param behindMillis the age of the newest recovery point that is durable on the hub; -1 if this agent has not
///     created one yet
/// @param waitingBytes the size of the send queue
/// @param staleBytes the amount that the hub must read before there can be another recovery point
public record AgentStatus(
        String machine,
        String hub,
        State state,
        String problem,
        long behindMillis,
        long waitingBytes,
        long staleBytes,
        List<String> volumes) {
    /// Returns the status as `query-agent` reports it.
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

    /// The replication state.
    public enum State {
        /// Not connected. Writes are tracked and sent later.
        AWAY,
        /// A failback is in progress: the machine runs on the hub, which is updating these disks.
        RETURNING,
        /// The hub is reading stale ranges, or has not stored a recovery point since the agent connected.
        SYNCHRONISING,
        /// Writes are being replicated, but the newest durable recovery point is older than the hub's `--max-lag`.
        /// It is also the state while the hub has no space.
        BEHIND,
        /// Writes are being replicated, and the hub has a recent recovery point.
        PROTECTED
    }
}
