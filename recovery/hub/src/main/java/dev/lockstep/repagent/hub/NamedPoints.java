package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.admission.AgentLink;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// Requests named recovery points from a machine's agent.
///
/// @param name the name of the machine
/// @param link null if the agent is not connected
record NamedPoints(
        String name,
        Journal journal,
        ReplicationProgress progress,
        @Nullable AgentLink link) {
    private static final Duration MARK_TIMEOUT = Duration.ofSeconds(60);

    /// Creates a named recovery point and waits until it is stored.
    StartPoint create(String mark, boolean quiesce) throws IOException, InterruptedException {
        boolean isReserved = mark.equals(MachineExports.TEST) || mark.startsWith(PointCatalog.UNREPLICATED);
        if (!Protocol.NAME.matcher(mark).matches() || isReserved) {
            throw new IOException(
                    ("invalid recovery point name '%s': use 1 to 64 letters, digits, '.', '_' and '-'. The name "
                                    + "'test' is reserved, and so is the prefix 'unreplicated-'")
                            .formatted(mark));
        }
        if (journal.points().stream().anyMatch(point -> point.name().equals(mark))) {
            throw new IOException("%s already has a recovery point '%s'".formatted(name, mark));
        }
        AgentLink agent = link;
        if (agent == null) {
            throw new IOException("the agent of %s is not connected".formatted(name));
        }
        Message.Point point = progress.await(mark, quiesce, agent, MARK_TIMEOUT);
        if (!point.exact()) {
            throw new IOException(
                    ("cannot create a recovery point: %s is still synchronising, with %d bytes left. Try again "
                                    + "when it is protected")
                            .formatted(name, point.staleBytes()));
        }
        if (quiesce && !point.quiesced()) {
            throw new IOException(
                    ("cannot create the recovery point '%s': the guest was not frozen. Check that the agent has "
                                    + "a --freeze-hook, and see its log")
                            .formatted(mark));
        }
        return journal.points().stream()
                .filter(each -> each.name().equals(mark))
                .findFirst()
                .orElseThrow(() -> new IOException("the recovery point was not stored. Try again"));
    }
}
