package dev.lockstep.colo.node;

import static dev.lockstep.colo.node.NodeOptions.check;

import dev.lockstep.colo.OptionRules;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.SyncMode;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// Checks that the options of a node are valid together. Each method throws [IllegalArgumentException].
final class NodeOptionRules {
    /// Two heartbeat intervals and a margin.
    private static final Duration HEARTBEAT_TIMEOUT_MIN = Duration.ofMillis(500);

    private NodeOptionRules() {}

    static <T> T required(@Nullable T value, String option) {
        if (value == null) {
            throw new IllegalArgumentException(option + " is required");
        }
        return value;
    }

    static void checkAddresses(NodeOptions options, boolean protectedOrAllowed) {
        OptionRules.checkPrivate("--monitor", options.monitor, protectedOrAllowed);
        OptionRules.checkDistinct("--export", options.export, "--monitor", options.monitor);
        if (options.listen != null) {
            OptionRules.checkPrivate("--listen", options.listen, protectedOrAllowed);
            OptionRules.checkDistinct("--listen", options.listen, "--export", options.export);
            OptionRules.checkDistinct("--listen", options.listen, "--monitor", options.monitor);
        }
        if (options.peer != null) {
            check(
                    options.peer.target().export().equals(options.name),
                    "--secondary names the export '%s', but --name is '%s'; they must be equal"
                            .formatted(options.peer.target().export(), options.name));
            OptionRules.checkNotOwn("the peer's monitor", options.peer.monitor(), "--monitor", options.monitor);
            if (options.listen != null) {
                OptionRules.checkNotOwn("--peer", options.peer.target().address(), "--listen", options.listen);
            }
        }
    }

    static void checkCombinations(NodeOptions options, NodeOptions.Builder given) {
        Mode mode = options.settings.mode().mode();
        OptionRules.checkTimeout(options.ioTimeout);
        check(options.resyncRate >= 0, "--resync-rate must not be negative");
        check(options.verifyEvery == null || options.verifyEvery.isPositive(), "--verify-every must be positive");
        check(
                given.heartbeatTimeout.compareTo(HEARTBEAT_TIMEOUT_MIN) >= 0,
                "--heartbeat-timeout must be at least 0.5 seconds");
        check(options.hookTimeout.isPositive(), "--hook-timeout must be greater than zero");
        check(options.clientTimeoutNanos > 0, "--client-timeout must be greater than zero");
        check(
                mode != Mode.SYNC || (given.checkpointEvery.isEmpty() && given.onFullBuffers.isEmpty()),
                "--mode sync takes no checkpoints; remove --checkpoint-every and --on-full-buffers, or pass --mode checkpoint");
        check(
                mode != Mode.COLO || options.settings.checkpoints().equals(Checkpoints.WHEN_ASKED),
                "in --mode colo only the VM manager takes checkpoints; remove --checkpoint-every and --on-full-buffers checkpoint");
        check(
                mode == Mode.SYNC || options.listen == null || given.buffers != null,
                "%s mode needs --buffers DIR or --buffers ram".formatted(mode.label()));
        check(given.buffers != null || given.bufferLimit.isEmpty(), "--buffer-limit needs --buffers");
        check(given.buffers == null || options.listen != null, "a node that is always the primary has no --buffers");
        if (given.buffers != null) {
            OptionRules.checkBufferLimit(options.buffers.limitBytes());
        }
        check(
                options.listen == null || options.sync == SyncMode.UNSPECIFIED,
                "--sync is only for a node that starts as the primary");
        check(
                options.listen != null || options.keepDiverged == null,
                "--keep-diverged is only for a node that can be the secondary");
        check(
                !options.primaryFollowsWriter || (options.settings.negotiates() && mode != Mode.COLO),
                "--primary-follows-writer needs `colo node` in sync or checkpoint mode");
    }
}
