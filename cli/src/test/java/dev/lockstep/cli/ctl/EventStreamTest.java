package dev.lockstep.cli.ctl;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.time.OffsetDateTime;
import java.util.List;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;

class EventStreamTest {
    private static final Instant TIME = Instant.parse("2026-03-01T12:30:01.250Z");

    private final ByteArrayOutputStream output = new ByteArrayOutputStream();

    @AutoClose
    private final QmpServer server = new QmpServer(new QmpServer.Version(1, 0, 0), InstantSource.fixed(TIME));

    private QmpClient connect(EventStream events) throws IOException, InterruptedException {
        return QmpClient.connect(server.listen(Address.parse("127.0.0.1:0")), Duration.ofMinutes(1), events);
    }

    private EventStream stream(boolean json) {
        return new EventStream(new PrintStream(output, true, UTF_8), json);
    }

    private List<String> lines() {
        return output.toString(UTF_8).lines().toList();
    }

    @Test
    void retained_and_live_events_are_printed_once_with_the_time_of_the_server() throws Exception {
        server.event("BEFORE", Json.object().put("id", "vm1").put("cause", "two\nlines"));
        EventStream events = stream(false);
        try (QmpClient client = connect(events)) {
            server.event(
                    "BETWEEN",
                    Json.object().put("bytes", 5).set("range", Json.array().add(1)));
            Thread ending = Thread.ofVirtual().start(() -> {
                await().until(() -> lines().size() == 2);
                server.event("SHUTDOWN", Json.object());
                server.close();
            });
            events.follow(client, true, Long.MAX_VALUE);
            ending.join();
        }
        assertEquals(
                List.of("BEFORE id=vm1 cause=\"two\\nlines\"", "BETWEEN bytes=5 range=[1]", "SHUTDOWN"),
                lines().stream().map(line -> line.split(" ", 2)[1]).toList());
        assertEquals(
                TIME, OffsetDateTime.parse(lines().getFirst().split(" ", 2)[0]).toInstant());
    }

    @Test
    void a_lost_connection_is_an_error_after_the_last_event() throws Exception {
        EventStream events = stream(true);
        try (QmpClient client = connect(events)) {
            server.event("LAST", Json.object());
            server.close();
            assertThrows(IOException.class, () -> events.follow(client, false, Long.MAX_VALUE));
        }
        assertEquals("LAST", Json.parse(lines().getFirst()).path("event").asString());
    }

    @Test
    void the_server_retains_only_the_last_256_events() throws Exception {
        for (int number = 0; number < 300; number++) {
            server.event("TICK", Json.object().put("number", number));
        }
        EventStream events = stream(false);
        try (QmpClient client = connect(events)) {
            events.follow(client, true, 1);
        }
        assertEquals(
                List.of("TICK number=44"),
                lines().stream().map(line -> line.split(" ", 2)[1]).toList());
    }
}
