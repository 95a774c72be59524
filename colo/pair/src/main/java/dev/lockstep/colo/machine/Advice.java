package dev.lockstep.colo.machine;

import java.util.Optional;

/// What an operator can do about a node's state.
///
/// @param text the sentence that the status shows
/// @param order the command for this node that the text recommends
/// @param warnsOfLoss whether the text says that following it may lose acknowledged writes
public record Advice(String text, Optional<Order> order, boolean warnsOfLoss) {
    /// The refusal of a checkpoint in `sync` mode.
    public static final String NO_CHECKPOINTS =
            "there are no checkpoints in sync mode; run both nodes with --mode checkpoint and --buffers to have them";

    /// The end of the refusal of a promotion that `--force` overrules.
    public static final String FORCE_HINT = "; pass --force to promote it anyway";

    /// Returns advice that recommends no command for this node.
    public static Optional<Advice> plain(String text) {
        return Optional.of(new Advice(text, Optional.empty(), false));
    }

    /// Returns the advice for a node whose disk has failed, and that has no peer to promote in its place.
    public static Optional<Advice> forFailedDisk(Role role) {
        return plain(
                role == Role.SECONDARY
                        ? "repair the disk, or stop this node and replace it; the disk is tested every second"
                        : "repair the disk, and restart this node if flushes still fail; the peer is outdated, so promoting it loses writes");
    }
}
