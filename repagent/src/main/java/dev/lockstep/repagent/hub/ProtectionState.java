package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.MachineRecord.Recovered;
import java.time.Duration;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// What a machine is to its hub. Each has a sentence, and one thing that the operator can do.
public enum ProtectionState {
    /// No agent has reported its disks.
    EMPTY("was never heard of", "start its agent: lockstep agent --name %s --hub ..."),
    /// There is no moment yet, or the disks are on their way to the next one.
    SYNCHRONISING("is being copied", "nothing: it is protected when its last byte is here"),
    /// The newest moment is a few seconds old.
    PROTECTED("can go back to any moment that `hub points` shows", "nothing"),
    /// Moments are there, and newer writes are not.
    BEHIND(
            "is not heard, and can go back to the moments before that",
            "look after its agent and the network; if the machine is lost: lockstep hub recover %s"),
    /// There is no room.
    PAUSED(
            "is no longer followed, since there is no room for what it writes",
            "make room on the hub's disk: it goes on by itself"),
    /// A recovery is being tried, and protection goes on.
    TESTING("is protected, and a recovery of it is being tried", "when you are done: lockstep hub test %s --end"),
    /// It runs here.
    RECOVERED(
            "was recovered: its disks are served here for writing, and its old side is refused",
            "to bring it home: lockstep hub return %s"),
    /// It runs here, and its old side is being brought up to date.
    RETURNING(
            "runs here, and its disks are being copied home",
            "start its agent at home; when little is left, stop its guest here, and the agent serves it"),
    /// Its files are damaged, or there is no room to open them.
    FAILED(
            "cannot be opened",
            "mend what the error says and restart the hub; as a last resort move its folder away first");

    /// An agent tells of a moment each second.
    static final Duration SILENCE_MAX = Duration.ofSeconds(10);

    private final String sentence;
    private final String advice;

    ProtectionState(String sentence, String advice) {
        this.sentence = sentence;
        this.advice = advice;
    }

    /// What a machine is.
    ///
    /// @param runs null unless it was recovered
    /// @param isTested whether a recovery is being tried
    /// @param hasMoments whether there is one to go back to
    static ProtectionState of(@Nullable Recovered runs, boolean isTested, boolean hasMoments, Progress progress) {
        if (runs != null) {
            return runs.returning() ? RETURNING : RECOVERED;
        }
        if (!progress.isConnected()) {
            return hasMoments ? BEHIND : EMPTY;
        }
        if (progress.pause() != null) {
            return PAUSED;
        }
        Message.Point last = progress.last();
        if (last == null || !hasMoments || !last.exact()) {
            return SYNCHRONISING;
        }
        if (progress.isSilentFor(SILENCE_MAX)) {
            return BEHIND;
        }
        return isTested ? TESTING : PROTECTED;
    }

    /// As programs read it.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }

    /// What it means: `vm1 is being copied`.
    String sentence() {
        return sentence;
    }

    /// What the operator of a machine can do about it.
    String advice(String machine) {
        return advice.formatted(machine);
    }
}
