package dev.lockstep.repagent.hub.failover;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.SourceReport;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class FailoverRulesTest {
    /// The agent sends bytes for some seconds, and may reply to a request each second.
    @ParameterizedTest
    @CsvSource(textBlock = """
            idle guest,           999, true,  0,   0,  0, complete at 2
            long resync,          999, true,  1, 200, -1, complete at 201
            unfenced guest,       999, true,  1,   0,  0, fails at 21
            faster than the link, 999, true,  1,  10,  1, fails at 21
            long queue,           999, false, 1,   0,  0, waits
            hung disk,            999, false, 0,   0,  0, fails at 91
            lost host,              1, false, 0,   0,  0, unreachable at 11
            """)
    void a_planned_failover_waits_while_that_helps(
            String situation, int sendsFor, boolean replies, int writes, int stale, int growth, String expected) {
        CatchUp rule = new CatchUp();
        String result = "waits";
        long sequence = 0;
        for (int second = 1; second < 500 && result.equals("waits"); second++) {
            int left = stale + growth * second;
            sequence += left < 0 ? 0 : writes;
            if (replies
                    && rule.isCompleteAt(
                            new Message.Point(sequence, 0, left <= 0, false, Math.max(0, left), 0, 0, "", 0))) {
                result = "complete at " + second;
            } else if (rule.obstacle(Duration.ofSeconds(second), Math.min(second, sendsFor), sequence) != null) {
                result = (rule.wasReachable() ? "fails at " : "unreachable at ") + second;
            }
        }
        assertEquals(expected, result, situation);
    }

    @Test
    void volumes_on_one_file_system_share_its_space() throws IOException {
        FailbackSpace space = new FailbackSpace();
        space.checkSource(1000, SourceReport.of(Message.NOTHING, 1));
        space.checkSource(1000, new SourceReport(0, false, 1, 100, 940));
        space.checkSource(60, new SourceReport(0, false, 2, 100, 0));
        assertThrows(IOException.class, () -> space.checkSource(60, new SourceReport(0, false, 1, 100, 0)));
    }
}
