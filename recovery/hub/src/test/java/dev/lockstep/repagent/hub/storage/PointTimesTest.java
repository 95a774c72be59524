package dev.lockstep.repagent.hub.storage;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.block.text.Times;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class PointTimesTest {
    private static final long NOON = Instant.parse("2025-12-20T12:00:00Z").toEpochMilli();

    /// Each step has the errors in seconds of the hub's clock, the source's clock and the resulting time.
    @ParameterizedTest
    @CsvSource({
        "false, 0/1/1 0/900/0 0/-900/0 900/0/0 -900/0/0 0/0/0",
        "false, 0/0/0 900/900/900 0/0/0 0/900/0",
        "false, 0/-60/0 -900/-60/-60 0/-60/0",
        "false, 900/0/900 0/0/0 900/0/0",
        "true, 900/0/0 900/0/0 0/0/0",
        "true, -900/0/0 -900/0/0",
        "true, 0/900/0 0/900/0",
        "true, 0/-900/0 0/-900/0"
    })
    void a_point_gets_the_time_of_the_clock_that_has_not_jumped(boolean hasPoints, String steps) {
        PointClock clock = new PointClock(hasPoints ? NOON - 60_000 : 0);
        long passed = 0;
        for (String step : steps.split(" ", -1)) {
            passed += 1000;
            List<Long> times = new ArrayList<>();
            for (String error : step.split("/", -1)) {
                times.add(NOON + passed + 1000 * Long.parseLong(error));
            }
            assertEquals(times.get(2), clock.time(passed, times.get(0), times.get(1), false), step);
        }
    }

    @Test
    void only_a_repeated_second_is_listed_with_milliseconds() {
        PointClock clock = new PointClock(0);
        List<Long> used = new ArrayList<>();
        long[] monotonic = {1301, 1301, 1900, 1999, 9500, 10_500, 11_500, 11_501};
        for (long time : new long[] {1301, 1301, 1900, 1999, 9500, 9600, 1301, 1301}) {
            used.add(clock.unique(monotonic[used.size()], time, used));
        }
        assertEquals(used, used.stream().distinct().toList());
        assertEquals(
                List.of(1000L, 1000L, 1000L, 2000L, 9000L, 9601L, 1301L, 1303L),
                used.stream().map(PointClock::listed).toList());
    }

    @ParameterizedTest
    @CsvSource({"2026-10-25T00:30:00Z, 2026-10-25T02:30:00", "2026-10-25T01:30:00Z, 2026-10-25T02:30:00+01:00"})
    void the_repeated_hour_has_distinct_times(Instant time, String text) {
        ZoneId zone = ZoneId.of("Europe/Berlin");
        assertEquals(text, RecoveryPointSelector.local(time, zone));
        assertEquals(time, Times.parse(text, time.atZone(zone)).orElseThrow().toInstant());
    }

    @Test
    void an_epoch_lasts_until_a_volume_changes_or_a_clock_jumps() {
        Epoch first = new Epoch(1, List.of(512L), 0);
        Epoch grown = new Epoch(5, List.of(1024L), 0);
        Epoch jumped = new Epoch(9, List.of(1024L), 60_000);
        assertEquals(List.of(first, grown), grown.addTo(List.of(first), 1));
        assertEquals(List.of(first), new Epoch(5, List.of(512L), 900).addTo(List.of(first, grown), 1));
        assertEquals(List.of(grown, jumped), jumped.addTo(List.of(first, grown), 6));
    }

    @ParameterizedTest
    @CsvSource({"2", "-2"})
    void a_clock_jump_before_the_upgrade_deletes_no_point(int days, @TempDir Path path) throws IOException {
        LocalDirectory directory = new LocalDirectory(path);
        try (MachineDisks disks = MachineDisks.open(directory, _ -> {})) {
            var _ = disks.take(List.of(new Message.Volume("V1", 1)));
            for (int at = 0; at < 9; at++) {
                Instant time = Instant.ofEpochMilli(NOON).plusSeconds(at).plus(Duration.ofDays(at / 3 == 1 ? days : 0));
                disks.replica().reach(new StartPoint(0, time, false, ""));
            }
            disks.storeEpochs(List.of());
        }
        try (MachineDisks disks = MachineDisks.open(directory, _ -> {})) {
            disks.points().add("", Map.of(0, new MachineRecord.Volume("V1", 512)));
            new HistoryKeeper(new RetentionPolicy(Duration.ofDays(1), Long.MAX_VALUE), directory)
                    .new Account(
                            "vm1", disks.replica()::journal, new ReplicationProgress("vm1", Duration.ZERO, () -> {}))
                    .maintain(disks.points()::steadyTime, disks.points()::isUndated);
            assertEquals(10, disks.points().segments().size());
        }
    }

    @Test
    void the_points_of_an_earlier_release_keep_their_times_and_volumes(@TempDir Path path) throws IOException {
        LocalDirectory directory = new LocalDirectory(path);
        try (MachineDisks disks = MachineDisks.open(directory, _ -> {})) {
            var _ = disks.take(List.of(new Message.Volume("V1", 1)));
            for (int millis : new int[] {200, 701, 1301}) {
                disks.replica().reach(new StartPoint(0, Instant.ofEpochMilli(NOON + millis), false, ""));
            }
            disks.storeEpochs(List.of());
        }
        try (MachineDisks disks = MachineDisks.open(directory, _ -> {})) {
            var _ = disks.take(List.of(new Message.Volume("V1", 2), new Message.Volume("V2", 1)));
        }
        try (MachineDisks disks = MachineDisks.open(directory, _ -> {})) {
            PointCatalog points = disks.points();
            long[] listed = {0, 0, 1000};
            for (int at = 0; at < listed.length; at++) {
                Instant time = points.listing()
                        .apply(disks.replica().journal().points().get(at).time());
                assertEquals(NOON + listed[at], time.toEpochMilli());
                assertEquals(points.segments().get(Math.max(1, at)), points.find(time.toString()));
            }
            assertEquals(Map.of(0, new MachineRecord.Volume("V1", 512)), points.volumes(points.find(null)));
        }
    }
}
