package dev.lockstep.cli.common;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;

class LogWriterTest {
    private final BlockingQueue<String> log = new LinkedBlockingQueue<>();

    @Test
    void an_entry_is_written_when_the_call_returns() {
        new LogWriter(log::add, Duration.ofMinutes(1)).accept("entry");
        assertEquals("entry", log.poll());
    }

    @Test
    void a_blocked_log_stops_no_caller_and_reports_what_it_has_dropped() throws Exception {
        Semaphore disk = new Semaphore(0);
        LogWriter writer = new LogWriter(
                text -> {
                    log.add(text);
                    disk.acquireUninterruptibly();
                },
                Duration.ofMillis(1));
        writer.accept("first");
        assertEquals("first", log.take());
        for (int entry = 0; entry < LogWriter.QUEUED_MAX + 3; entry++) {
            writer.accept("" + entry);
        }
        disk.release(Integer.MAX_VALUE);
        for (int entry = 0; entry < LogWriter.QUEUED_MAX; entry++) {
            assertEquals("" + entry, log.take());
        }
        assertEquals("3 log entries were dropped because standard error was blocked\n", log.take());
    }
}
