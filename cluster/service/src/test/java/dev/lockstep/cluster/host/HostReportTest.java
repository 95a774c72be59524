package dev.lockstep.cluster.host;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class HostReportTest {
    private static Optional<String> rejection(HostReport.VolumeReport volume, long sizeBytes) {
        HostReport report = new HostReport(0, 0, null, Map.of("01", volume), List.of());
        return HostReport.sizeRejection(Map.of("a", report), "01", sizeBytes);
    }

    @Test
    void a_rejection_counts_for_its_own_size_whatever_its_text() {
        HostReport.VolumeReport volume =
                new HostReport.VolumeReport(0, null, "too large", null, 4096L, null, null, false, false, null);
        assertEquals(Optional.of("on a: too large"), rejection(volume, 4096));
        assertEquals(Optional.empty(), rejection(volume, 1024));
    }

    @Test
    void another_obstacle_with_the_same_words_is_not_a_rejection() {
        String text = "the replica cannot grow: x";
        assertEquals(
                Optional.empty(),
                rejection(new HostReport.VolumeReport(0, null, text, null, 0L, null, null, false, false, null), 4096));
    }
}
