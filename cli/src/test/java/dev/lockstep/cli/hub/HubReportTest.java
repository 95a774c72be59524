package dev.lockstep.cli.hub;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import org.junit.jupiter.api.Test;

class HubReportTest {
    private static String report(long uncheckedBytes) {
        return HubReport.of(Json.object().put("state", "protected").put("uncheckedBytes", uncheckedBytes));
    }

    @Test
    void data_without_checksums_is_reported() {
        assertTrue(report(1 << 20).contains("warning  1 MiB have no checksums yet"), report(1 << 20));
        assertFalse(report(0).contains("warning"));
    }
}
