package dev.lockstep.cli.ctl;

import dev.lockstep.cli.common.Timestamps;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.time.Instant;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep ctl events`: prints the events of a monitor, one per line.
final class EventStream implements QmpClient.Listener {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(1);
    private static final int BACKLOG_MAX = 65_536;
    private static final long POLL_MILLIS = 100;

    /// Values that are printed without quotes.
    private static final Pattern PLAIN = Pattern.compile("[\\w.:/@#+-]+");

    private final PrintStream output;
    private final boolean json;
    private final BlockingQueue<ObjectNode> received = new LinkedBlockingQueue<>(BACKLOG_MAX);

    /// Why no more events will be queued; null until then.
    private volatile @Nullable IOException end;

    /// @param json whether to print the QMP messages instead of text
    EventStream(PrintStream output, boolean json) {
        this.output = output;
        this.json = json;
    }

    @Override
    public void eventMessage(ObjectNode message) {
        if (end == null && !received.offer(message)) {
            end = new IOException("events arrive faster than standard output is read; later events were dropped");
        }
    }

    @Override
    public void lost(IOException cause) {
        end = cause;
    }

    /// Prints events until `count` have been printed, the output is closed or the server shuts down.
    ///
    /// @param recent whether to begin with the events that the server has retained
    /// @throws IOException if the connection is lost without a `SHUTDOWN` event
    void follow(QmpClient client, boolean recent, long count) throws IOException, InterruptedException {
        // An event between connecting and the query is both retained and received.
        Set<JsonNode> retained = new HashSet<>();
        long left = count;
        if (recent) {
            for (JsonNode message : client.execute("query-recent-events", Json.object(), ANSWER_TIMEOUT)) {
                retained.add(message);
                if (left-- > 0) {
                    print(message);
                }
            }
        }
        boolean shutdown = false;
        while (left > 0 && !output.checkError()) {
            IOException cause = end;
            ObjectNode message = received.poll(cause == null ? POLL_MILLIS : 0, TimeUnit.MILLISECONDS);
            if (message != null) {
                shutdown |= message.path("event").asString().equals("SHUTDOWN");
                if (!retained.remove(message)) {
                    print(message);
                    left--;
                }
            } else if (cause != null && shutdown) {
                return;
            } else if (cause != null) {
                throw cause;
            }
        }
    }

    private void print(JsonNode message) {
        output.println(json ? Json.text(message) : text(message));
    }

    /// Returns `TIME NAME KEY=VALUE...`. Values with spaces or special characters are JSON.
    private static String text(JsonNode message) {
        JsonNode stamp = message.path("timestamp");
        Instant time = Instant.ofEpochSecond(
                stamp.path("seconds").asLong(),
                TimeUnit.MICROSECONDS.toNanos(stamp.path("microseconds").asLong()));
        StringBuilder line = new StringBuilder(
                Timestamps.format(time) + " " + message.path("event").asString());
        message.path("data").properties().forEach(member -> {
            JsonNode value = member.getValue();
            line.append(' ')
                    .append(member.getKey())
                    .append('=')
                    .append(PLAIN.matcher(value.asString("")).matches() ? value.asString() : Json.text(value));
        });
        return line.toString();
    }
}
