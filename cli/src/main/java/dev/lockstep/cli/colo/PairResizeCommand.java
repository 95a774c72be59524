package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep colo resize`.
@Command(
        name = "resize",
        description = {
            "Make a disk of a running pair longer on both sides.",
            "",
            "Ask the side that leads; both were started with `lockstep colo node`. They take a checkpoint, grow,"
                    + " and go on with the same roles. Guests are disconnected for that moment, and find"
                    + " the longer disk when they connect again. If something fails on the way, the same"
                    + " command does the rest."
        },
        footer = {"", "Example:", "  lockstep colo resize --monitor unix:/run/vm1.mon 20G"})
final class PairResizeCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--disk", paramLabel = "NAME", description = "Which of several disks.")
    private String disk = "";

    @Parameters(
            paramLabel = "SIZE",
            description = "How long it is to be: a number of bytes; K, M, G and T are understood.")
    @SuppressWarnings("NullAway.Init")
    private Converters.Bytes size;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode status = monitor.execute("colo-status", Json.object());
        if (!status.path("role").asText().equals("primary")) {
            throw new IOException("this side is a secondary; ask its primary");
        }
        long before = grow(0);
        if (before > size.count()) {
            throw new IOException(
                    "the disk has %d bytes already, and the disk of a pair gets no shorter".formatted(before));
        }
        JsonNode _ = RunningPair.await("lockstep colo resize", this::grown);
        System.out.printf("%s: both disks have %d bytes%n", status.path("name").asText(), size.count());
        return 0;
    }

    /// Asks for the length, and returns the status of the side once it has that; an empty one before.
    private JsonNode grown() throws QmpException, InterruptedException {
        try {
            return grow(size.count()) < size.count() ? Json.object() : monitor.execute("colo-status", Json.object());
        } catch (QmpException e) {
            throw e;
        } catch (IOException _) {
            // The monitor is away while its side starts again.
            return Json.object();
        }
    }

    private long grow(long bytes) throws IOException, InterruptedException {
        return monitor.execute("colo-grow", Json.object().put("disk", disk).put("size", bytes))
                .path("size")
                .asLong();
    }
}
