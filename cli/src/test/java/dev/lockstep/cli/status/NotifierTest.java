package dev.lockstep.cli.status;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cli.status.Report.Health;
import dev.lockstep.cli.status.Report.Problem;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Which histories of a host lead to which messages. A round is 15 seconds.
class NotifierTest {
    private static final int HOUR = 240;
    private static final Report HEALTHY = quorum();
    private static final Report DEGRADED = quorum("a.raw failed");

    @TempDir
    private Path directory;

    private final List<Message> mails = new ArrayList<>();
    private final List<Message> others = new ArrayList<>();
    private Instant now = Instant.parse("2026-03-01T00:00:00Z");
    private boolean isMailBroken;
    private int attempts;
    private Notifier notifier;

    @BeforeEach
    void restart() {
        Message.Channel mail = message -> {
            attempts++;
            if (isMailBroken) {
                throw new IOException("exit status 75");
            }
            mails.add(message);
        };
        notifier = new Notifier(directory.resolve("state.json"), "alpha", Map.of("mail", mail, "other", others::add));
    }

    /// @param faults each a child, its state, and any further text
    private static Report quorum(String... faults) {
        List<Problem> problems = Stream.of(faults)
                .map(fault -> new Problem(fault.split(" ", -1)[0], fault.split(" ", -1)[1], fault))
                .toList();
        return Report.examined("db.conf", "db", "quorum", "", problems);
    }

    private static Report absent(Health health) {
        return Report.unexamined("db.conf", "db", "quorum", health, "", "it does not run");
    }

    private void pass(int rounds, Report... reports) throws InterruptedException {
        for (int round = 0; round < rounds; round++) {
            now = now.plusSeconds(15);
            notifier.observe(List.of(reports), now);
        }
    }

    private void assertEvents(String... events) {
        assertEquals(List.of(events), mails.stream().map(Message::event).toList());
    }

    @Test
    void a_boot_and_clean_restarts_are_not_reported() throws InterruptedException {
        pass(30, absent(Health.CHANGING));
        pass(1, absent(Health.DOWN));
        for (int restart = 0; restart < 10; restart++) {
            pass(3, DEGRADED);
            pass(HOUR, HEALTHY);
        }
        assertEvents();
        pass(Alarm.LONG_ROUNDS, absent(Health.CHANGING));
        assertEvents("problem");
    }

    @Test
    void a_further_failure_is_reported_and_progress_is_not() throws InterruptedException {
        for (int bytes = 100; bytes > 0; bytes--) {
            pass(1, quorum("a.raw outdated by %d bytes".formatted(bytes)));
        }
        assertEvents("problem");
        pass(10, DEGRADED);
        pass(10, quorum("a.raw failed", "b.raw offline"));
        pass(10, HEALTHY);
        assertEvents("problem", "problem", "problem", "recovery");
        assertTrue(mails.getLast()
                .body()
                .matches("(?s).*resolved. It was: a.raw failed.*resolved. It was: b.raw offline.*"));
    }

    @Test
    void problems_that_begin_close_together_share_a_message() throws InterruptedException {
        pass(2, DEGRADED);
        pass(20, DEGRADED, Report.unexamined("vm1.conf", "vm1", "pair", Health.DOWN, "", "it does not run"));
        assertEvents("problem");
        assertEquals(
                "Lockstep problem on alpha: quorum db, pair vm1",
                mails.getFirst().subject());
        pass(2, DEGRADED);
        pass(20, HEALTHY);
        assertEvents("problem", "recovery");
    }

    @Test
    void a_flapping_child_is_reported_a_few_times() throws InterruptedException {
        for (int minute = 0; minute < 60; minute++) {
            pass(1, DEGRADED);
            pass(3, HEALTHY);
        }
        assertEvents("problem");
        for (int cycle = 0; cycle < 60; cycle++) {
            pass(8, DEGRADED);
            pass(32, HEALTHY);
        }
        pass(6 * HOUR, HEALTHY);
        assertEvents("problem", "recovery", "problem", "recovery", "problem", "recovery");
    }

    @Test
    void a_server_that_stops_has_not_recovered() throws InterruptedException {
        pass(10, DEGRADED);
        pass(HOUR, absent(Health.DOWN));
        assertEvents("problem", "problem");
        pass(10, DEGRADED);
        assertEvents("problem", "problem", "recovery");
        assertFalse(mails.getLast().body().contains("a.raw"));
    }

    @Test
    void a_problem_is_recalled_daily_whatever_restarts() throws InterruptedException {
        for (int hour = 0; hour < 50; hour++) {
            pass(HOUR, DEGRADED);
            restart();
        }
        pass(10, HEALTHY);
        assertEvents("problem", "reminder", "reminder", "recovery");
    }

    @Test
    void an_undelivered_message_survives_a_restart_and_is_not_repeated_elsewhere() throws InterruptedException {
        isMailBroken = true;
        pass(10, DEGRADED);
        pass(HOUR, HEALTHY);
        assertTrue(attempts > 2 && attempts < 20, attempts + " attempts");
        restart();
        isMailBroken = false;
        pass(HOUR, HEALTHY);
        assertEvents("problem");
        assertTrue(mails.getFirst().body().matches("(?s).*db: a.raw failed.*db: resolved. It was: a.raw failed.*"));
        assertEquals(2, others.size());
    }

    @Test
    void a_state_file_that_cannot_be_used_stops_no_message() throws IOException, InterruptedException {
        Files.createDirectories(directory.resolve("state.json/obstacle"));
        restart();
        pass(HOUR, DEGRADED);
        assertEvents("problem");
    }

    @Test
    void names_stay_text() throws InterruptedException {
        pass(10, Report.unexamined("x", "é\r\nBcc: x =?utf-8?q?y?=", "pair", Health.DOWN, "", "a\n.\nb"));
        assertEquals(
                "Lockstep problem on alpha: pair ?\\015\\nBcc: x ??utf-8?q?y?=",
                mails.getFirst().subject());
        assertTrue(mails.getFirst().body().contains("a\\n.\\nb"));
    }
}
