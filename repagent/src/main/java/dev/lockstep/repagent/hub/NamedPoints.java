package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Requests named recovery points from a machine's agent.
///
/// @param name the name of the machine
/// @param link null if the agent is not connected
record NamedPoints(
        String name,
        Journal journal,
        Progress progress,
        @Nullable AgentLink link) {
    private static final Logger LOG = LoggerFactory.getLogger(NamedPoints.class);
    private static final Duration MARK_TIMEOUT = Duration.ofSeconds(60);
    private static final Duration FINAL_TIMEOUT = Duration.ofSeconds(5);

    /// Gives a name to this moment.
    RecoveryPoint create(String mark, boolean quiesce) throws IOException, InterruptedException {
        if (!Protocol.NAME.matcher(mark).matches() || mark.equals(ProtectedMachine.TEST)) {
            throw new IOException("'%s' is no name for a moment".formatted(mark));
        }
        if (journal.moments().stream().anyMatch(moment -> moment.name().equals(mark))) {
            throw new IOException("%s has a moment '%s' already".formatted(name, mark));
        }
        AgentLink agent = link;
        if (agent == null) {
            throw new IOException("the agent of %s is not connected".formatted(name));
        }
        Message.Point point = progress.await(mark, quiesce, agent, MARK_TIMEOUT);
        if (!point.exact()) {
            throw new IOException("%s is not whole here yet, %d bytes are to come: try again when it is protected"
                    .formatted(name, point.staleBytes()));
        }
        if (quiesce && !point.quiesced()) {
            throw new IOException(("the moment '%s' is there, but the guest was not frozen for it: its agent needs"
                            + " a --freeze-hook that works, and says why one has failed")
                    .formatted(mark));
        }
        return journal.moments().stream()
                .filter(moment -> moment.name().equals(mark))
                .findFirst()
                .orElseThrow(() -> new IOException("the moment was not kept: try again"));
    }

    /// A planned change of sides loses nothing, if the agent is still there to answer.
    void createFinal() throws InterruptedException {
        AgentLink agent = link;
        if (agent != null) {
            try {
                String last = "last-" + Instant.now().getEpochSecond();
                Message.Point _ = progress.await(last, false, agent, FINAL_TIMEOUT);
            } catch (IOException e) {
                LOG.info("{}: its last moment is what there is: {}", name, e.getMessage());
            }
        }
    }
}
