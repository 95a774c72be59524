package dev.lockstep.repagent.hub;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.Admission.Verdict;
import java.util.Arrays;
import java.util.UUID;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class AdmissionTest {
    private static final Admission REPLICATING = new Admission(generation("same"), 100, false);
    private static final Admission RECOVERED = new Admission(generation("same"), 100, true);

    private static UUID generation(String name) {
        return switch (name) {
            case "same" -> new UUID(7, 7);
            case "related" -> new UUID(7, 8);
            case "none" -> new UUID(0, 0);
            case "returning" -> Protocol.RETURNING;
            default -> new UUID(9, 9);
        };
    }

    private static int[] numbers(String text) {
        return Arrays.stream(text.split(" ")).mapToInt(Integer::parseInt).toArray();
    }

    private static Position position(String text) {
        int[] parts = numbers(text);
        return new Position(parts[0], parts[1], parts[2]);
    }

    /// A position is history, token and sequence number. The samples are all, equal, different, zeroed and untracked.
    @ParameterizedTest
    @CsvSource(textBlock = """
            # a reconnection, an interrupted handshake, an upgrade
            1 5 90, 1 5 100, same,      64 64 0 0 0,   RESUME,       FAIL_BACK
            1 5 90, 1 6 100, same,      64 64 0 0 0,   RESUME,       FAIL_BACK
            0 0 0,  0 0 0,   same,      64 64 0 0 0,   RESUME,       FAIL_BACK
            0 0 0,  1 6 100, same,      64 64 0 0 0,   RESUME,       FAIL_BACK
            # the guest has overwritten everything, without and with a restart of the agent
            1 5 90, 1 5 90,  same,      64 0 0 0 0,    RESUME,       FAIL_BACK
            1 5 90, 1 5 90,  same,      64 0 64 0 0,   UNPROVEN,     REPLACED
            # a restored hub
            1 5 90, 1 5 101, same,      64 0 64 0 64,  COMPARE,      AHEAD
            1 5 90, 1 8 100, other,     64 0 64 0 64,  UNPROVEN,     FAILED_BACK
            1 5 90, 1 8 100, other,     64 60 4 0 4,   COMPARE,      FAILED_BACK
            1 5 90, 1 8 100, returning, 64 64 0 0 0,   INCONSISTENT, FAIL_BACK
            # the source has missed a new generation
            1 5 90, 1 5 90,  other,     64 64 0 0 0,   COMPARE,      UNKNOWN
            # a restored source
            1 5 90, 1 4 100, same,      64 64 0 0 0,   SUPERSEDED,   SUPERSEDED
            1 5 90, 1 5 89,  same,      64 64 0 0 0,   SUPERSEDED,   SUPERSEDED
            1 5 90, 0 0 0,   same,      64 64 0 0 0,   SUPERSEDED,   SUPERSEDED
            # an unfinished failback: its target, an abandoned target, a target of an earlier release
            1 5 90, 1 5 90,  returning, 64 0 64 64 0,  BLANK,        FAIL_BACK
            1 5 90, 1 5 90,  returning, 64 64 0 0 0,   COMPARE,      FAIL_BACK
            1 5 90, 1 4 90,  returning, 64 64 0 0 0,   SUPERSEDED,   SUPERSEDED
            0 0 0,  0 0 0,   returning, 64 64 0 0 0,   COMPARE,      FAIL_BACK
            # a lost bitmap
            1 5 90, 0 0 0,   none,      64 32 32 0 0,  UNPROVEN,     UNKNOWN
            1 5 90, 0 0 0,   none,      64 31 33 0 0,  UNKNOWN,      UNKNOWN
            1 5 90, 0 0 0,   none,      64 0 0 0 0,    UNKNOWN,      UNKNOWN
            1 5 90, 0 0 0,   none,      1 0 1 1 0,     BLANK,        BLANK
            # another disk under the bitmap, a small outside write, the disk of another machine
            1 5 90, 1 5 90,  same,      64 0 64 60 0,  BLANK,        BLANK
            1 5 90, 1 5 90,  same,      64 9 55 0 40,  REPLACED,     REPLACED
            1 5 90, 1 5 90,  same,      2 0 2 0 2,     UNPROVEN,     REPLACED
            1 5 90, 1 5 90,  same,      64 63 1 0 1,   UNPROVEN,     FAIL_BACK
            1 5 90, 2 9 90,  other,     64 64 0 0 0,   UNKNOWN,      UNKNOWN
            """)
    void a_disk_is_admitted_by_its_history(
            String known, String found, String generation, String samples, Verdict replicating, Verdict recovered) {
        int[] counts = numbers(samples);
        var disk = new HistoryRes(
                "V1", generation(generation), position(found), counts[1], counts[2], counts[3], counts[4]);
        assertEquals(replicating, REPLICATING.decide(position(known), disk, counts[0]));
        assertEquals(recovered, RECOVERED.decide(position(known), disk, counts[0]));
    }

    @ParameterizedTest
    @CsvSource(textBlock = """
            same,      false, RESUME,  FAIL_BACK
            same,      true,  COMPARE, FAIL_BACK
            returning, false, UNPROVEN, FAIL_BACK
            related,   false, COMPARE, UNKNOWN
            other,     false, UNKNOWN, UNKNOWN
            none,      false, UNKNOWN, UNKNOWN
            """)
    void a_released_agent_is_admitted_by_its_generation(
            String generation, boolean mayHaveDiverged, Verdict replicating, Verdict recovered) {
        assertEquals(replicating, REPLICATING.decide(generation(generation), true, mayHaveDiverged));
        assertEquals(recovered, RECOVERED.decide(generation(generation), true, mayHaveDiverged));
    }
}
