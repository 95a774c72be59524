package dev.lockstep.block.quorum;

import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Comparison.Repair;
import dev.lockstep.block.quorum.vote.Settings;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The settings of a quorum, including those that QEMU does not have.
///
/// @param writes whether the quorum may change its children and its state
/// @param heals whether a child is overwritten where a checksum shows it to be wrong
/// @param ioTimeout how long a request waits for a child once the others have decided it
/// @param keepsState whether the state is stored
/// @param stateFile the place of the state; null for a copy beside each child that is a regular file
/// @param preferred the child whose state counts after a split brain
/// @param host where the server keeps its own state file
public record QuorumSettings(
        QuorumOptions options,
        boolean writes,
        boolean heals,
        Duration ioTimeout,
        boolean keepsState,
        @Nullable Path stateFile,
        @Nullable String preferred,
        HostStates host) {
    /// The default of [#ioTimeout], which is also a pair's.
    public static final Duration IO_TIMEOUT_DEFAULT = Duration.ofSeconds(10);

    static QuorumSettings withoutState(QuorumOptions options) {
        return new QuorumSettings(
                options, true, true, IO_TIMEOUT_DEFAULT, false, null, null, new HostStates(List.of()));
    }

    /// Returns what reads and the background work may repair.
    Comparison.Policy usualPolicy() {
        Repair repair = options.rewriteCorrupted() ? Repair.VOTED : heals ? Repair.PROVEN : Repair.NOWHERE;
        return new Comparison.Policy(writes ? repair : Repair.NOWHERE, writes, null);
    }

    /// Returns the settings that the lower layers need.
    Settings forVote() {
        return new Settings(
                new AtomicInteger(options.threshold()),
                options.readPattern() != ReadPattern.FIFO,
                options.blkverify(),
                writes,
                ioTimeout,
                keepsState,
                preferred);
    }
}
