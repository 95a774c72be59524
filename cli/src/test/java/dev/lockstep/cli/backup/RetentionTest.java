package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Retention;
import dev.lockstep.backup.RetentionPolicy;
import dev.lockstep.cli.common.UsageError;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.junit.jupiter.api.Test;

/// Which backups the `--keep` options and `--at` select.
class RetentionTest {
    private static final ZoneId BERLIN = ZoneId.of("Europe/Berlin");

    private final List<Manifest.Backup> backups = new ArrayList<>();
    private final Map<String, Manifest.Image> images = new TreeMap<>();

    private void add(String disk, String... times) {
        for (String time : times) {
            String file = Manifest.fileName(backups.size() + 1, disk);
            images.put(file, new Manifest.Image(null, 0, "0".repeat(64), false, false, false));
            backups.add(new Manifest.Backup(
                    backups.size() + 1,
                    time,
                    false,
                    List.of(new Manifest.Disk(disk, 0, file, List.of(), disk, "", List.of(), false)),
                    null,
                    null));
        }
    }

    private Manifest manifest() {
        return Manifest.empty().with(backups, images);
    }

    private List<Integer> kept(int last, int daily, int weekly, int monthly, ZoneId zone, String... forgotten) {
        return new RetentionPolicy(new Retention(last, 0, daily, weekly, monthly), zone, List.of(forgotten))
                .select(manifest(), _ -> true).stream().map(Manifest.Backup::id).toList();
    }

    @Test
    void the_latest_backup_of_each_period_is_kept_for_each_disk() {
        // Two a day from Thursday, 1 January; only the first backup has the disk b.
        for (int id = 1; id <= 40; id++) {
            add(
                    id == 1 ? "b" : "a",
                    Instant.parse("2026-01-01T06:00:00Z")
                            .plus(Duration.ofHours(12L * (id - 1)))
                            .toString());
        }
        assertEquals(List.of(1, 38, 39, 40), kept(3, 0, 0, 0, ZoneOffset.UTC));
        assertEquals(List.of(1, 22, 36, 38, 40), kept(0, 2, 3, 0, ZoneOffset.UTC));
        assertEquals(List.of(1, 39, 40), kept(0, 2, 0, 0, ZoneOffset.ofHours(9)));
        assertEquals(List.of(1, 40), kept(0, 0, 0, 5, ZoneOffset.UTC));
        assertEquals(List.of(40), kept(1, 0, 0, 0, ZoneOffset.UTC, "b"));
    }

    @Test
    void four_hundred_days_are_thinned_to_days_weeks_and_months() {
        for (int day = 1; day <= 400; day++) {
            add(
                    "a",
                    Instant.parse("2025-12-31T03:00:00Z")
                            .plus(Duration.ofDays(day))
                            .toString());
        }
        // Day 400 is Thursday, 4 February 2027.
        assertEquals(
                List.of(90, 120, 151, 181, 212, 243, 273, 304, 334, 365, 382, 389, 394, 395, 396, 397, 398, 399, 400),
                kept(0, 7, 4, 12, BERLIN));
    }

    @Test
    void days_of_23_and_25_hours_count_once() {
        // 00:30 and 23:30 local time on both days, and 00:30 on the next.
        add("a", "2026-03-28T23:30:00Z", "2026-03-29T21:30:00Z", "2026-03-29T22:30:00Z");
        add("a", "2026-10-24T22:30:00Z", "2026-10-25T22:30:00Z", "2026-10-25T23:30:00Z");
        assertEquals(List.of(2, 3, 5, 6), kept(0, 9, 0, 0, BERLIN));
        assertEquals(List.of(1, 3, 4, 6), kept(0, 9, 0, 0, ZoneOffset.UTC));
    }

    @Test
    void a_clock_that_steps_back_displaces_neither_the_latest_backup_nor_a_listed_time() throws IOException {
        add("a", "2026-05-01T02:00:00Z", "2026-05-02T02:00:00Z", "2036-01-01T00:00:00Z");
        add("a", "2026-05-03T02:00:00Z", "1970-01-01T00:10:00Z", "1970-01-01T00:05:00Z");
        assertEquals(List.of(6), kept(0, 1, 0, 0, ZoneOffset.UTC));
        assertEquals(List.of(2, 3, 4, 6), kept(0, 4, 0, 0, ZoneOffset.UTC));
        assertEquals(6, BackupList.select(manifest(), null, null).id());
        for (Manifest.Backup backup : backups) {
            assertEquals(backup, BackupList.select(manifest(), backup.localTime(), null));
        }
    }

    @Test
    void a_local_time_that_is_skipped_or_repeated_is_not_guessed() {
        assertEquals(
                Instant.parse("2026-03-29T01:00:00Z").minusNanos(1), BackupList.parseTime("2026-03-29T02:30", BERLIN));
        assertTrue(assertThrows(UsageError.class, () -> BackupList.parseTime("2026-10-25T02:30", BERLIN))
                .toString()
                .endsWith("write 2026-10-25T02:30+02:00 or 2026-10-25T02:30+01:00"));
        // The last hour of this day occurs twice.
        assertEquals(
                Instant.parse("2018-02-18T03:00:00Z").minusNanos(1),
                BackupList.parseTime("2018-02-17", ZoneId.of("America/Sao_Paulo")));
    }
}
