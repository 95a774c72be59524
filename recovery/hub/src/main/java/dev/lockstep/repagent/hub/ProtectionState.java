package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.storage.MachineRecord.Recovered;
import java.time.Duration;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// The state of a machine on the hub, with a description and a recommended action.
public enum ProtectionState {
    /// There is no recovery point, and the agent is not connected.
    EMPTY(
            "has no recovery point, and its agent is not connected",
            "start its agent: lockstep agent --name %s --hub ..."),
    /// The disks are being copied, initially or after an interruption.
    SYNCHRONISING("is being copied to the hub", "nothing; it is protected when the copy completes"),
    /// The newest recovery point is not older than [HubOptions#maxLag].
    PROTECTED("is being replicated, and can be restored to any recovery point", "nothing"),
    /// There are recovery points, but the agent is disconnected or the newest is too old.
    BEHIND(
            "is not being replicated, but its existing recovery points can be restored",
            "check the agent and the network. If the source host is lost, run: lockstep hub failover %s"),
    /// The hub has no free space.
    PAUSED(
            "is not being replicated because the hub's disk is full or --space is used up",
            "free some space on the hub's disk, or end what keeps old recovery points; replication then resumes automatically"),
    /// A recovery test is running, and replication continues.
    TESTING("is being replicated, and a recovery test is running", "to end the test, run: lockstep hub test %s --end"),
    /// The machine runs on the hub.
    RECOVERED(
            "has writable disks on the hub, and the source host's agent is rejected",
            "fail back soon, because new writes have one copy and no checksums. Stop any old guest on the source host, "
                    + "where an idle one is not always detected, and run: lockstep hub failback %s"),
    /// The machine runs on the hub, and a failback has been requested.
    RETURNING(
            "is running on the hub, and its disks are being copied back to the source host",
            "stop any old guest on the source host, where an idle one is not always detected, and start the agent there. When little is left to copy, stop the guest on the hub"),
    /// The machine's files are damaged, or there is no space to open them.
    FAILED(
            "cannot be opened",
            "fix the error and restart the hub. As a last resort, move the machine's directory away, "
                    + "which discards its recovery points");

    private final String sentence;
    private final String advice;

    ProtectionState(String sentence, String advice) {
        this.sentence = sentence;
        this.advice = advice;
    }

    /// Derives the state of a machine.
    ///
    /// @param recovered null unless the machine runs on the hub
    /// @param isTested whether a recovery test is running
    /// @param lag the age of the newest recovery point, or null if there is none
    static ProtectionState of(
            @Nullable Recovered recovered, boolean isTested, @Nullable Duration lag, ReplicationProgress progress) {
        if (recovered != null) {
            return recovered.returning() ? RETURNING : RECOVERED;
        }
        if (progress.pause() != null) {
            return PAUSED;
        }
        if (!progress.isConnected()) {
            return lag != null ? BEHIND : EMPTY;
        }
        Message.Point last = progress.last();
        if (last == null || lag == null || !last.exact()) {
            return SYNCHRONISING;
        }
        if (lag.compareTo(progress.maxLag()) > 0) {
            return BEHIND;
        }
        return isTested ? TESTING : PROTECTED;
    }

    /// Returns the name used in JSON and metrics.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }

    /// Returns the description, a predicate such as `is being copied to the hub`.
    String sentence() {
        return sentence;
    }

    /// Returns the recommended action.
    String advice(String machine) {
        return advice.formatted(machine);
    }
}
