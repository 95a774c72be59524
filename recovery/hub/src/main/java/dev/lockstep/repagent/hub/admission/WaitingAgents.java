package dev.lockstep.repagent.hub.admission;

import dev.lockstep.repagent.Message.Hello;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;

/// The agents of a machine that wait for the operator's consent. An ID stands for one running agent and one direction
/// of copying, so a consent applies to nothing but the case that the operator has seen. Thread-safe.
final class WaitingAgents {
    private static final int AGENTS_MAX = 8;

    private record Waiting(String advice, boolean isFailback, boolean needsForce, long seenNanos) {}

    private final Map<String, Waiting> waiting = new ConcurrentSkipListMap<>();
    private final BooleanSupplier isRecovered;
    private volatile String accepted = "";

    /// The ID whose consent was given with `--force`, or an empty string.
    private volatile String forced = "";

    WaitingAgents(BooleanSupplier isRecovered) {
        this.isRecovered = isRecovered;
    }

    /// Returns the ID by which the operator refers to an agent.
    String idOf(Hello hello) {
        int agent = hello.agent() != 0 ? hello.agent() : hello.generation().hashCode();
        return "%08x".formatted(isRecovered.getAsBoolean() ? ~agent : agent);
    }

    /// Records that an agent was rejected, and returns the operator's choices.
    String add(String machine, String id, Assessment assessment) {
        String doubt = assessment.rules().entrySet().stream()
                .filter(each -> each.getValue().verdict == Admission.Verdict.WAIT)
                .map(each -> "%s %s (rule %s)".formatted(each.getKey(), each.getValue().reason, each.getValue()))
                .collect(Collectors.joining(", and "));
        boolean isFailback = isRecovered.getAsBoolean();
        String choices = isFailback
                ? "To keep the agent's disks, start it with another --name. To overwrite them with the hub's data"
                : "If it is a clone, start it with another --name. If the source's data is lost, run on the hub: lockstep hub failover %s. To overwrite the replica with the agent's disks instead"
                        .formatted(machine);
        boolean needsForce = !assessment.foreign().isEmpty();
        if (needsForce) {
            choices =
                    "The data on %s is not known to be this machine's. Give the agent a blank disk instead, or start it with another --name. To erase that data"
                            .formatted(String.join(" and ", assessment.foreign()));
        }
        String advice = "agent %s is rejected because %s. %s, run on the hub: lockstep hub accept %s %s%s."
                .formatted(id, doubt, choices, machine, id, needsForce ? " --force" : "");
        if (isAccepted(id) && !needsForce) {
            advice =
                    "agent %s is accepted, and the failback starts when the agent has found %s blank. Its log shows the progress."
                            .formatted(id, String.join(" and ", assessment.scanning()));
        }
        if (current().size() < AGENTS_MAX || waiting.containsKey(id)) {
            waiting.put(id, new Waiting(advice, isFailback, needsForce, Time.nanos()));
        }
        return advice;
    }

    private Map<String, Waiting> current() {
        waiting.values()
                .removeIf(each -> each.isFailback() != isRecovered.getAsBoolean()
                        || Time.since(each.seenNanos()).compareTo(Protocol.SILENCE_MAX) > 0);
        return waiting;
    }

    /// Returns the choices for all agents that are still retrying, or an empty string.
    String advice() {
        return current().values().stream().map(Waiting::advice).collect(Collectors.joining(" "));
    }

    int count() {
        return current().size();
    }

    /// Records the operator's consent, which takes effect at the agent's next attempt.
    void accept(String id, boolean force) throws IOException {
        Waiting agent = current().get(id);
        if (agent != null && agent.needsForce() && !force) {
            throw new IOException("cannot accept a disk with data for a failback: " + agent.advice());
        }
        if (current().remove(id) == null && !isAccepted(id)) {
            throw new IOException(
                    "cannot accept agent '%s': it is not waiting. Start the agent, and take its current ID from the hub's status"
                            .formatted(id));
        }
        forced = force ? id : "";
        accepted = id;
    }

    boolean isForced(String id) {
        return isAccepted(id) && forced.equals(id);
    }

    boolean isAccepted(String id) {
        return !id.isEmpty() && accepted.equals(id);
    }

    /// Forgets all agents and the consent, because an agent has been admitted.
    void clear() {
        accepted = "";
        waiting.clear();
    }
}
