package dev.lockstep.block.quorum;

import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.vote.Settings;
import java.nio.file.Path;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The settings of a quorum, including those that QEMU does not have.
///
/// @param writes whether the quorum may change its children and its state
/// @param resyncs whether children are reconnected and brought up to date in the background
/// @param ioTimeout how long a request waits for a child once the others have decided it
/// @param keepsState whether the state is stored
/// @param stateFile the place of the state; null for a copy beside each child that is a regular file
/// @param preferred the child whose state counts after a split brain
public record QuorumSettings(
        QuorumOptions options,
        boolean writes,
        boolean resyncs,
        Duration ioTimeout,
        boolean keepsState,
        @Nullable Path stateFile,
        @Nullable String preferred) {
    /// The default of [#ioTimeout], which is also a pair's.
    public static final Duration IO_TIMEOUT_DEFAULT = Duration.ofSeconds(10);

    static QuorumSettings withoutState(QuorumOptions options) {
        return new QuorumSettings(options, true, options.rewriteCorrupted(), IO_TIMEOUT_DEFAULT, false, null, null);
    }

    /// Returns the settings that the lower layers need.
    Settings forVote() {
        return new Settings(
                options.threshold(),
                options.readPattern() == ReadPattern.QUORUM,
                options.blkverify(),
                writes,
                resyncs,
                ioTimeout,
                keepsState,
                preferred);
    }
}
