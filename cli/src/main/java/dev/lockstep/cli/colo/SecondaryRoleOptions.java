package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The options of a node that can be the secondary.
final class SecondaryRoleOptions {
    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description =
                    "Where this node accepts replicated writes and forwarded requests from other hosts. Port 0, here or"
                            + " in --monitor, takes a free port, which is printed on standard error and by `colo status`."
                            + " Required without --member.")
    private @Nullable Address listen;

    @Option(
            names = "--buffers",
            paramLabel = "DIR|ram",
            description =
                    "Where the checkpoint buffers are kept: in a directory, which is created if missing, or in memory."
                            + " Required in checkpoint and colo mode. In sync mode they only keep the last consistent state during a resync.")
    private @Nullable String buffers;

    @Option(
            names = "--durable",
            negatable = true,
            description =
                    "Buffers in a directory are durable by default: the checkpoint survives a crash or a power cut."
                            + " With --no-durable they are not synced, and end with the process.")
    private @Nullable Boolean durable;

    @Option(
            names = "--buffer-limit",
            paramLabel = "BYTES",
            description = "How much the buffers may hold, with the suffix K, M or G. At 80%% the monitor sends"
                    + " COLO_BUFFERS_FILLING and the primary is slowed; when they are full, it continues without this node."
                    + " Default: 1G in memory, 16G in a directory.")
    private Converters.@Nullable Bytes bufferLimit;

    @Option(
            names = "--keep-diverged",
            paramLabel = "DIR",
            description =
                    "Before a resync overwrites a former primary, copy the regions that only it may have written to DIR.")
    private @Nullable Path keepDiverged;

    @Option(
            names = "--on-promote",
            paramLabel = "COMMAND",
            description =
                    "A shell command that runs after this node has become the primary. LOCKSTEP_PAIR, LOCKSTEP_ROLE,"
                            + " LOCKSTEP_CAUSE (start, switchover or failover), LOCKSTEP_TRIGGER (start, switchover, stop,"
                            + " handover, operator or failure), LOCKSTEP_PLANNED and LOCKSTEP_FENCED (yes or no),"
                            + " LOCKSTEP_REASON, LOCKSTEP_MODE, LOCKSTEP_EPOCH,"
                            + " LOCKSTEP_EXPORT, LOCKSTEP_MONITOR and LOCKSTEP_PEER describe the change.")
    private @Nullable String onPromote;

    @Option(
            names = "--hook-timeout",
            paramLabel = "SECONDS",
            description = "Kill a hook that runs longer than this. Default: 60.")
    private Duration hookTimeout = NodeOptions.HOOK_TIMEOUT_DEFAULT;

    @Nullable
    Address listen() {
        return listen;
    }

    /// Adds these options to a node's.
    void addTo(NodeOptions.Builder builder) {
        Optional.ofNullable(listen).map(Address::absolute).ifPresent(builder::listen);
        builder.keepDiverged(keepDiverged).hookTimeout(hookTimeout);
        if (buffers != null) {
            builder.buffers(Buffers.parse(buffers, Objects.requireNonNullElse(durable, !buffers.equals(Buffers.RAM))));
        } else if (Boolean.TRUE.equals(durable)) {
            throw new UsageError("--durable needs --buffers DIR");
        }
        Optional.ofNullable(bufferLimit).map(Converters.Bytes::count).ifPresent(builder::bufferLimit);
        Optional.ofNullable(onPromote).ifPresent(builder::onPromote);
    }

    /// Prints the port of `--listen` if any free one was asked for.
    void reportPort(String command, Side node) {
        if (listen != null) {
            Sides.printPort(
                    command, "--listen", listen, String.valueOf(node.status().listen()));
        }
    }
}
