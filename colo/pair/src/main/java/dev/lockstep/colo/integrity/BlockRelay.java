package dev.lockstep.colo.integrity;

import dev.lockstep.colo.machine.Timing;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TransferQueue;
import java.util.concurrent.atomic.AtomicLong;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Carries the commands of a `BlockExchange` from a pair's secondary to its primary, whose address it may not have.
/// Thread-safe.
///
/// The reply to a heartbeat announces a waiting command. The primary then calls `x-block-relay`, which takes the result
/// of one command and returns the next.
public final class BlockRelay implements BlockLink {
    private static final String RELAY = "x-block-relay";

    /// How long the primary waits for a further command, so that a series needs only one heartbeat.
    private static final long LINGER_MILLIS = 20;

    /// @param call the number of the command that has run; 0 for none
    /// @param data the field `data` of its result
    record Result(long call, String data) {}

    private final Duration timeout;
    private final TransferQueue<ObjectNode> commands = new LinkedTransferQueue<>();
    private final Map<Long, BlockingQueue<String>> results = new ConcurrentHashMap<>();
    private final AtomicLong calls = new AtomicLong();

    /// Until this clock reading commands fail at once, because the primary has collected none. Otherwise a write
    /// that waited for each of its blocks would time out.
    private volatile long pausedUntilNanos = System.nanoTime();

    private volatile boolean isIgnored;

    public BlockRelay(Duration timeout) {
        // A command waits for the next heartbeat.
        this.timeout = Duration.ofNanos(Math.max(timeout.toNanos(), 3 * Timing.TICK_NANOS));
    }

    /// Whether the primary has failed to collect a command, and has not asked for one since.
    public boolean isIgnored() {
        return isIgnored;
    }

    /// Whether the primary should ask for commands. After it has ignored one, that shows whether it can.
    public boolean hasCommands() {
        return isIgnored || !commands.isEmpty();
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        if (System.nanoTime() - pausedUntilNanos < 0) {
            throw new IOException("the primary has not collected an earlier request");
        }
        long call = calls.incrementAndGet();
        BlockingQueue<String> result = new ArrayBlockingQueue<>(1);
        ObjectNode request = Json.object().put("call", call).put("execute", command);
        request.set("arguments", arguments);
        results.put(call, result);
        try {
            String data = null;
            if (commands.tryTransfer(request, timeout.toNanos(), TimeUnit.NANOSECONDS)) {
                data = result.poll(timeout.toNanos(), TimeUnit.NANOSECONDS);
            } else {
                isIgnored = true;
                pausedUntilNanos = System.nanoTime() + timeout.toNanos();
            }
            if (data == null) {
                throw new IOException("the primary has not answered " + command);
            }
            return Json.object().put("data", data);
        } finally {
            results.remove(call);
        }
    }

    /// Returns the secondary's command.
    public Command<?> command() {
        return new Command<>(RELAY, "Returns a secondary's next request for blocks.", Result.class, it -> {
            isIgnored = false;
            BlockingQueue<String> waiting = results.remove(it.call);
            if (waiting != null) {
                waiting.add(it.data);
            }
            ObjectNode next = commands.poll(LINGER_MILLIS, TimeUnit.MILLISECONDS);
            return next == null ? Json.object() : next;
        });
    }

    /// Runs a secondary's commands on the primary, until none is left.
    public static void serve(BlockLink secondary, BlockLink primary) throws IOException, InterruptedException {
        JsonNode request = secondary.execute(RELAY, Json.of(new Result(0, "")));
        while (request.path("arguments") instanceof ObjectNode arguments) {
            String data = primary.execute(request.path("execute").asString(), arguments)
                    .path("data")
                    .asString();
            request = secondary.execute(
                    RELAY, Json.of(new Result(request.path("call").asLong(), data)));
        }
    }
}
