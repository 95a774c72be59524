package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;

/// `lockstep colo resize`.
@Command(
        name = "resize",
        description = {
            "Grow a disk of a running volume on all nodes.",
            "",
            "In a pair, run it on the primary. If the disk is a block device, first extend it to at least SIZE on all hosts;"
                    + " the added range is zeroed. Image files grow only on nodes that were started with `lockstep colo node`.",
            "",
            "In sync and checkpoint mode, clients stay connected and their requests pause briefly. In colo mode they are"
                    + " disconnected. A client sees the new size when it next connects.",
            "",
            "If the resize fails part of the way, run the same command again to complete it."
        },
        footer = {"", "Example:", "  lockstep colo resize vm1 20G"})
final class PairResizeCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--disk", paramLabel = "NAME", description = "The disk to grow, if the pair has several.")
    private String disk = "";

    @Parameters(paramLabel = "SIZE", description = "The new size in bytes, or with the suffix K, M, G or T.")
    @SuppressWarnings("NullAway.Init")
    private Converters.Bytes size;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode status = primaryStatus();
        if (!status.path("role").asString().equals("primary")) {
            throw new IOException("cannot resize: this node is the secondary; run the command on the primary");
        }
        long before = grow(0);
        if (before > size.count()) {
            throw new IOException(
                    "cannot resize: the disk already has %d bytes, and a pair's disk cannot shrink".formatted(before));
        }
        JsonNode _ = RunningPair.await("lockstep colo resize", this::grown);
        System.out.printf(
                "%s: %s disks have %d bytes%n",
                status.path("name").asString(), status.has("members") ? "all" : "both", size.count());
        return 0;
    }

    /// Requests the new size. Returns the node's status once the disk has it, and an empty object until then.
    private JsonNode grown() throws IOException, InterruptedException {
        JsonNode status = primaryStatus();
        // A restarted primary is a secondary at first, and would take the request for that of its peer.
        if (!status.path("role").asString().equals("primary")
                && !status.path("state").asString().equals(State.RUNNING.label())) {
            return Json.object();
        }
        return grow(size.count()) < size.count() ? Json.object() : monitor.execute("colo-status", Json.object());
    }

    private JsonNode primaryStatus() throws IOException, InterruptedException {
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            return primary.status();
        }
    }

    private long grow(long bytes) throws IOException, InterruptedException {
        try (PrimaryMonitor primary = PrimaryMonitor.connect(monitor)) {
            return primary.execute("colo-grow", Json.object().put("disk", disk).put("size", bytes))
                    .path("size")
                    .asLong();
        }
    }
}
