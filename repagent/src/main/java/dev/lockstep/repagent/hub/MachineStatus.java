package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A machine as `hub-status` tells of it.
///
/// @param state [ProtectionState#label]
/// @param sentence what that means
/// @param advice what the operator can do about it
/// @param error why it is paused, or what its agent cannot read, or null
/// @param connected whether its agent is
/// @param lagSeconds how old the newest moment is, or null if there is none
/// @param waitingBytes what waits at the agent to be sent
/// @param staleBytes what the hub has yet to read
/// @param oldest the time of the oldest moment, or null
/// @param newest that of the newest
/// @param moments how many there are
/// @param journalBytes what they take
/// @param damagedFiles the number of files in which damage has been found since the hub started
/// @param uncheckedBytes the size of the image ranges whose checksums are still being computed
record MachineStatus(
        String name,
        String state,
        String sentence,
        String advice,
        @Nullable String error,
        boolean connected,
        @Nullable Long lagSeconds,
        long waitingBytes,
        long staleBytes,
        @Nullable String oldest,
        @Nullable String newest,
        int moments,
        long journalBytes,
        int damagedFiles,
        long uncheckedBytes,
        List<Volume> volumes) {

    /// What a machine is at this moment.
    ///
    /// @param homeBytes what is left to be copied home, or null
    static MachineStatus of(
            String name, MachineDisks disks, ProtectionState state, Progress progress, @Nullable Long homeBytes) {
        Journal journal = disks.replica().journal();
        List<RecoveryPoint> moments = journal.moments();
        Message.Point last = progress.last();
        Instant newest = moments.isEmpty() ? null : moments.getLast().time();
        if (last != null && last.exact()) {
            newest = Instant.ofEpochMilli(last.timeMillis());
        }
        Duration lag = newest == null ? null : Duration.between(newest, Instant.now());

        List<Damage> damage = disks.replica().damage();
        String problem = progress.problem();
        String sentence = state.sentence();
        String advice = state.advice(name);
        if (!damage.isEmpty()) {
            problem = (problem == null ? "" : problem + "; ") + damage.getLast().message();
            sentence = state == ProtectionState.PROTECTED
                    ? "is being replicated, but some of its files are damaged"
                    : sentence;
            advice = (state == ProtectionState.PROTECTED ? "" : advice + "; ")
                    + "check the hub's storage, and list all damage with: lockstep hub verify " + name;
        }
        return new MachineStatus(
                name,
                state.label(),
                sentence,
                advice,
                problem,
                progress.isConnected(),
                lag == null ? null : Math.max(0, lag.toSeconds()),
                last == null ? 0 : last.waitingBytes(),
                homeBytes != null ? homeBytes : last == null ? 0 : last.staleBytes(),
                moments.isEmpty() ? null : time(moments.getFirst().time()),
                newest == null ? null : time(newest),
                moments.size(),
                journal.bytes(),
                damage.size(),
                disks.replica().images().stream()
                        .mapToLong(ReplicaImage::uncheckedBytes)
                        .sum(),
                disks.record().volumes());
    }

    /// A machine that could not be opened.
    static MachineStatus failed(String name, String error) {
        return new MachineStatus(
                name,
                ProtectionState.FAILED.label(),
                ProtectionState.FAILED.sentence(),
                ProtectionState.FAILED.advice(name),
                error,
                false,
                null,
                0,
                0,
                null,
                null,
                0,
                0,
                0,
                0,
                List.of());
    }

    static String time(Instant time) {
        return When.local(time, ZoneId.systemDefault());
    }
}
