package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Damage;
import dev.lockstep.qmp.Json;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import java.util.List;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.stream.Collectors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import tools.jackson.databind.node.ObjectNode;

/// Logs each change of a machine's state and each damaged file once, and sends them as QMP events.
/// The caller serialises the calls.
final class MachineEvents {
    static final String STATE_CHANGED = "HUB_STATE_CHANGED";
    static final String DAMAGE_FOUND = "HUB_DAMAGE_FOUND";

    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.hub");

    private final String machine;
    private final BiConsumer<String, ObjectNode> events;
    private ProtectionState state;
    private Set<String> damagedFiles = Set.of();

    /// Starts from a state that is not reported.
    ///
    /// @param events receives the name and data of each event
    MachineEvents(String machine, ProtectionState state, BiConsumer<String, ObjectNode> events) {
        this.machine = machine;
        this.state = state;
        this.events = events;
    }

    /// Reports a state if it differs from the previous one.
    void state(ProtectionState now, ReplicationProgress progress) {
        if (now == state) {
            return;
        }
        String cause = cause(now, progress);
        boolean isFault = switch (now) {
            case PAUSED -> true;
            case EMPTY, BEHIND ->
                progress.isConnected() || !progress.disconnect().isPlanned();
            default -> false;
        };
        LOG.atLevel(isFault ? Level.WARN : Level.INFO)
                .log("{}: {} -> {}: {}", machine, state.label(), now.label(), cause);
        events.accept(
                STATE_CHANGED,
                Json.object()
                        .put("machine", machine)
                        .put("from", state.label())
                        .put("to", now.label())
                        .put("cause", cause));
        state = now;
    }

    private String cause(ProtectionState now, ReplicationProgress progress) {
        Message.Point last = progress.last();
        return switch (now) {
            case EMPTY, BEHIND ->
                progress.isConnected()
                        ? "the newest recovery point is more than %d s old"
                                .formatted(progress.maxLag().toSeconds())
                        : progress.disconnect().reason();
            case SYNCHRONISING ->
                last == null ? "the agent has connected" : "%d KiB are out of sync".formatted(last.staleBytes() >> 10);
            case PROTECTED ->
                state == ProtectionState.TESTING ? "the recovery test has ended" : "the replica is in sync";
            case PAUSED -> String.valueOf(progress.pause());
            case TESTING -> "a recovery test is running";
            case RECOVERED -> "the machine was recovered on the hub";
            case RETURNING -> "a failback was requested";
            case FAILED -> "its files cannot be opened";
        };
    }

    /// Reports the files that were not damaged at the previous call, and those that no longer are.
    void damage(List<Damage> found) {
        Set<String> files = found.stream().map(Damage::file).collect(Collectors.toSet());
        for (Damage damage : found) {
            if (!damagedFiles.contains(damage.file())) {
                LOG.error("{}: {}", machine, damage.message());
                events.accept(
                        DAMAGE_FOUND,
                        Json.object()
                                .put("machine", machine)
                                .put("file", damage.file())
                                .put("cause", damage.problem()));
            }
        }
        for (String file : damagedFiles) {
            if (!files.contains(file)) {
                LOG.info("{}: the damage in {} has been repaired or has expired", machine, file);
            }
        }
        damagedFiles = files;
    }
}
