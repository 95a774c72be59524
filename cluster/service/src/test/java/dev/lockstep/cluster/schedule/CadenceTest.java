package dev.lockstep.cluster.schedule;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Instant;
import java.time.OffsetDateTime;
import java.util.Map;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class CadenceTest {
    private static Cadence cadence(long hours, String at, String zone) {
        return new ScheduleRequest(null, null, hours * 3600, 1, 0, 0, 0, 0, zone, at)
                .toSchedule(Schedule.BACKUP, Map.of())
                .cadence();
    }

    @ParameterizedTest
    @CsvSource({
        "24, Europe/Berlin, 2027-03-27T02:30+01:00, 2027-03-28T03:30+02:00",
        "24, Europe/Berlin, 2027-03-28T03:10+02:00, 2027-03-28T03:30+02:00",
        "24, Europe/Berlin, 2027-03-28T03:30+02:00, 2027-03-29T02:30+02:00",
        "24, Europe/Berlin, 2027-10-30T02:30+02:00, 2027-10-31T02:30+02:00",
        "24, Europe/Berlin, 2027-10-31T02:30+02:00, 2027-11-01T02:30+01:00",
        "24, Europe/Berlin, 2027-10-31T02:10+01:00, 2027-11-01T02:30+01:00",
        "6, Europe/Berlin, 2027-10-31T02:30+02:00, 2027-10-31T08:30+01:00",
        "1, Europe/Berlin, 2027-10-31T02:30+02:00, 2027-10-31T02:30+01:00",
        "1, Asia/Kathmandu, 2027-01-01T00:00+05:45, 2027-01-01T00:30+05:45",
        "168, America/New_York, 2027-03-11T02:30-05:00, 2027-03-18T02:30-04:00"
    })
    void runs_follow_the_local_clock(long hours, String zone, OffsetDateTime last, OffsetDateTime next) {
        assertEquals(
                next.toInstant(),
                Instant.ofEpochMilli(
                        cadence(hours, "2:30", zone).nextMs(last.toInstant().toEpochMilli())));
    }

    @ParameterizedTest
    @CsvSource({"7, 02:30, UTC", "36, 02:30, UTC", "0, 02:30, UTC", "24, 24:00, UTC", "24, 2, UTC", "24, 02:30, Berlin"
    })
    void a_time_that_cannot_take_effect_is_rejected(long hours, String at, String zone) {
        assertThrows(IllegalArgumentException.class, () -> cadence(hours, at, zone));
    }
}
