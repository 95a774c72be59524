package dev.lockstep.repagent.hub.admission;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.admission.Admission.Rule;
import java.util.Arrays;
import java.util.UUID;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class AdmissionTest {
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

    /// A position is history, token and sequence number. The last failback had the token 3.
    @ParameterizedTest
    @CsvSource(textBlock = """
            # a reconnection, an interrupted handshake, an upgrade
            1 5 90, 1 5 100, same,      UNTOUCHED,  CURRENT_TOKEN,       DEPOSED_SOURCE
            1 5 90, 1 6 100, same,      UNTOUCHED,  CURRENT_TOKEN,       DEPOSED_SOURCE
            0 0 0,  0 0 0,   same,      UNTOUCHED,  CURRENT_TOKEN,       DEPOSED_SOURCE
            0 0 0,  1 6 100, same,      UNTOUCHED,  CURRENT_TOKEN,       DEPOSED_SOURCE
            # touched or moved files, a write from outside, an agent of the previous release
            1 5 90, 1 5 90,  same,      CHANGED,    CHANGED_FILES,       DEPOSED_SOURCE
            1 5 90, 1 5 90,  same,      OTHER_DATA, CHANGED_FILES,       OTHER_DATA
            # a restored hub
            1 5 90, 1 5 101, same,      UNTOUCHED,  RESTORED_HUB,        LOST_WRITES
            1 5 90, 1 8 100, other,     UNTOUCHED,  OTHER_GENERATION,    SOURCE_AGAIN
            1 3 90, 1 3 90,  other,     UNTOUCHED,  OTHER_GENERATION,    UNKNOWN_GENERATION
            1 5 90, 1 8 100, returning, UNTOUCHED,  UNFINISHED_FAILBACK, FAILBACK_TARGET
            # the source has missed a new generation, or its bitmap has failed
            1 5 90, 1 5 90,  other,     UNTOUCHED,  OTHER_GENERATION,    DEPOSED_SOURCE
            1 5 90, 1 5 90,  none,      UNTOUCHED,  OTHER_GENERATION,    DEPOSED_SOURCE
            # a restored source
            1 5 90, 1 4 100, same,      UNTOUCHED,  OLDER_TOKEN,         OLDER_TOKEN
            1 5 90, 1 5 89,  same,      UNTOUCHED,  OLDER_TOKEN,         OLDER_TOKEN
            1 5 90, 0 0 0,   same,      UNTOUCHED,  OLDER_TOKEN,         OLDER_TOKEN
            # an unfinished failback: its target, an abandoned target, a target of an earlier release
            1 5 90, 1 5 90,  returning, UNTOUCHED,  OTHER_GENERATION,    FAILBACK_TARGET
            1 5 90, 1 4 90,  returning, UNTOUCHED,  OLDER_TOKEN,         OLDER_TOKEN
            0 0 0,  0 0 0,   returning, CHANGED,    OTHER_GENERATION,    FAILBACK_TARGET
            # a lost bitmap or a clone, and the disk of another machine
            1 5 90, 0 0 0,   none,      UNTOUCHED,  NO_TOKEN,            NO_TOKEN
            1 5 90, 2 9 90,  other,     UNTOUCHED,  FOREIGN_TOKEN,       FOREIGN_TOKEN
            0 0 0,  2 9 90,  other,     UNTOUCHED,  FOREIGN_TOKEN,       FOREIGN_TOKEN
            # a release without tokens
            0 0 0,  0 0 0,   related,   CHANGED,    OTHER_GENERATION,    UNKNOWN_GENERATION
            0 0 0,  0 0 0,   other,     CHANGED,    UNKNOWN_GENERATION,  UNKNOWN_GENERATION
            0 0 0,  0 0 0,   none,      CHANGED,    NO_TOKEN,            NO_TOKEN
            """)
    void a_disk_is_admitted_by_its_token(
            String known, String found, String generation, FileState files, Rule replicating, Rule recovered) {
        var disk = new Admission.Disk(position(known), position(found), generation(generation), files);
        assertEquals(replicating, new Admission(generation("same"), 1, 100, 3, true, false, false).decide(disk));
        assertEquals(recovered, new Admission(generation("same"), 1, 100, 3, true, true, false).decide(disk));
    }
}
