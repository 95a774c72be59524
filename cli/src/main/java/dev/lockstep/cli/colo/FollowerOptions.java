package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.SecondaryOptions.Partner;
import dev.lockstep.colo.Status;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// What a side is started with that can follow.
final class FollowerOptions {
    @Mixin
    private SideOptions side = new SideOptions();

    @Option(
            names = "--buffers",
            required = true,
            paramLabel = "DIR|ram",
            description = "Where the saved old bytes and the guest's own writes live between checkpoints:"
                    + " in files in a folder, which is created if missing, or in memory.")
    @SuppressWarnings("NullAway.Init")
    private String buffers;

    @Option(
            names = "--durable",
            description = "Have each saved byte on stable storage in the folder of --buffers before it is"
                    + " overwritten: after a crash or a power cut this side holds its last"
                    + " checkpoint. The first write to a cluster then waits for the disk.")
    private boolean durable;

    @Option(
            names = "--listen",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where the joined primary, and nobody else, writes to. Where port 0 took a free"
                    + " one, here or for --monitor, standard error and `colo status` say which.")
    @SuppressWarnings("NullAway.Init")
    private Address listen;

    @Option(
            names = "--buffer-limit",
            paramLabel = "BYTES",
            description = "How much the buffers may hold before a write of the primary is refused, which"
                    + " then goes on alone; K, M and G are understood. A checkpoint empties"
                    + " them: the primary's --checkpoint-every takes it in time. At 80%% the"
                    + " monitor sends COLO_BUFFERS_FILLING, and the primary is slowed so"
                    + " that the rest lasts 2 seconds. Default: 1G in memory, 16G in a folder.")
    private Converters.@Nullable Bytes bufferLimit;

    @Option(
            names = "--keep-diverged",
            paramLabel = "DIR",
            description = "When this side follows after it has led, copy to this folder what it may hold that"
                    + " the other side lacks, before that is overwritten.")
    private @Nullable Path keepDiverged;

    /// The options of the side.
    ///
    /// @param partner the other side, if the two settle who leads
    SecondaryOptions options(@Nullable Partner partner) {
        try {
            Buffers place = Buffers.parse(buffers, durable);
            return new SecondaryOptions(
                    side.name,
                    side.disks(),
                    place,
                    listen.absolute(),
                    side.export.absolute(),
                    side.monitor.absolute(),
                    side.state(),
                    bufferLimit == null ? SecondaryOptions.defaultLimitBytes(place) : bufferLimit.count(),
                    side.onPeerLoss,
                    side.ioTimeout,
                    side.checkpoints(),
                    partner,
                    side.arbiter(),
                    keepDiverged,
                    side.force,
                    side.insecure,
                    side.tls.tls());
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    /// The pair's name.
    String name() {
        return side.name;
    }

    /// Who tells what this side does.
    MetricsOption metrics() {
        return side.metrics;
    }

    /// Tells which ports were taken where any free one was asked for.
    void tellPorts(String command, Status status) {
        Sides.tellPort(command, "--listen", listen, String.valueOf(status.listen()));
        Sides.tellPort(command, "--monitor", side.monitor, status.monitor());
    }
}
