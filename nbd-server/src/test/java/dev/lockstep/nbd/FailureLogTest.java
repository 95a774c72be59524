package dev.lockstep.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NegativeAnswer;
import dev.lockstep.block.QuotaExceeded;
import dev.lockstep.nbd.ReceivedRequest.Command;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import org.junit.jupiter.api.Test;
import org.slf4j.event.EventRecordingLogger;
import org.slf4j.event.Level;
import org.slf4j.event.SubstituteLoggingEvent;
import org.slf4j.helpers.MessageFormatter;
import org.slf4j.helpers.SubstituteLogger;

class FailureLogTest {
    private final Queue<SubstituteLoggingEvent> events = new ArrayDeque<>();
    private long nanos;
    private final FailureLog log = new FailureLog(
            new EventRecordingLogger(new SubstituteLogger("test", events, false), events), Level.DEBUG, () -> nanos);

    private List<String> lines() {
        return events.stream()
                .filter(event -> event.getLevel() != Level.DEBUG)
                .map(event -> MessageFormatter.basicArrayFormat(event.getMessage(), event.getArgumentArray()))
                .toList();
    }

    @Test
    void a_kind_is_logged_once_in_each_interval() {
        log.warn("a", "first");
        log.warn("a", "second");
        log.warn("b", "other");
        nanos += FailureLog.INTERVAL.toNanos();
        log.warn("a", "third");
        assertEquals(List.of("first", "other", "third (1 more since this was last logged)"), lines());
    }

    @Test
    void an_overlay_at_its_limit_has_its_own_advice_and_hides_no_full_drive() {
        var kind = BlockException.Kind.NO_SPACE;
        log.requestFailed(Command.WRITE, "a", new BlockException(kind, "limit", new QuotaExceeded()));
        log.requestFailed(Command.WRITE, "a", new BlockException(kind, "drive"));
        assertTrue(lines().getFirst().contains("limit; raise --overlay-limit"), lines()::toString);
        assertTrue(lines().getLast().contains("drive; free space"), lines()::toString);
    }

    @Test
    void the_number_of_kinds_is_bounded() {
        for (int kind = 0; kind < 3 * FailureLog.KINDS_MAX; kind++) {
            log.warn(kind, "flood");
        }
        assertEquals(FailureLog.KINDS_MAX, lines().size());
        nanos += FailureLog.INTERVAL.toNanos();
        log.warn("new", "later");
        assertEquals("later", lines().getLast());
    }

    @Test
    void an_error_whose_message_varies_hides_no_other() {
        for (int offset = 0; offset < 2 * FailureLog.KINDS_MAX; offset++) {
            var cause = new BlockException(offset < 300 ? BlockException.Kind.IO : BlockException.Kind.NO_SPACE, "");
            log.warn(FailureLog.kindOf(new IOException("at " + offset, cause)), "at " + offset);
        }
        log.warn(FailureLog.kindOf(new IOException("closed")), "closed");
        log.warn(FailureLog.kindOf(new IOException("unknown")), "unknown");
        assertEquals(List.of("at 0", "at 300", "closed", "unknown"), lines());
    }

    @Test
    void a_message_is_one_short_line() {
        log.warn("a", "name\nERROR forged" + "x".repeat(100_000));
        assertTrue(lines().getFirst().startsWith("name\\nERROR"));
        assertTrue(lines().getFirst().length() < 2000);
    }

    @Test
    void the_negative_answer_to_a_query_is_not_logged() {
        log.requestFailed(Command.READ, "a", new BlockException(BlockException.Kind.IO, "no", new NegativeAnswer()));
        assertEquals(List.of(), lines());
        log.requestFailed(Command.READ, "a", new BlockException(BlockException.Kind.IO, "bad sector"));
        assertEquals(1, lines().size());
    }

    /// A node returns these when it has no checkpoint, has lost its peer, or is fenced.
    @Test
    void an_error_that_replication_can_cause_first_advises_the_status() {
        for (var kind : List.of(BlockException.Kind.IO, BlockException.Kind.TIMEOUT, BlockException.Kind.READ_ONLY)) {
            log.failed("write", new BlockException(kind, "cause"));
            String line = lines().getLast();
            assertTrue(line.startsWith("write: cause; check the status of the disk"), line);
        }
    }

    @Test
    void each_kind_of_disk_error_has_its_own_line() {
        for (BlockException.Kind kind : BlockException.Kind.values()) {
            log.failed("write", new BlockException(kind, "at 0"));
            log.failed("write", new BlockException(kind, "at 4096"));
        }
        assertEquals(BlockException.Kind.values().length, lines().size());
    }
}
