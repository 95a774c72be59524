package dev.lockstep.backup;

import java.time.DayOfWeek;
import java.time.Instant;
import java.time.LocalDate;
import java.time.YearMonth;
import java.time.ZoneId;
import java.time.temporal.ChronoUnit;
import java.util.BitSet;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import java.util.function.IntFunction;
import java.util.stream.IntStream;

/// Which of a series of backups or snapshots are kept: those that any rule selects.
///
/// @param last how many of the newest
/// @param hourly for how many of the latest hours that have one the newest is kept; likewise the others
public record Retention(int last, int hourly, int daily, int weekly, int monthly) {
    /// @throws IllegalArgumentException if a count is negative
    public Retention {
        if (IntStream.of(last, hourly, daily, weekly, monthly).anyMatch(count -> count < 0)) {
            throw new IllegalArgumentException("the --keep options take a number of 0 or more");
        }
    }

    /// Returns whether every count is 0.
    public boolean keepsNothing() {
        return equals(new Retention(0, 0, 0, 0, 0));
    }

    /// Returns the items to keep, oldest first. The list's order decides which is newer, so the latest item is kept
    /// even if the clock has stepped back.
    ///
    /// @param zone the time zone of hours, days, weeks (from Monday) and months
    public <T> List<T> select(List<T> oldestFirst, Function<T, Instant> time, ZoneId zone) {
        List<Instant> times = oldestFirst.stream().map(time).toList();
        IntFunction<LocalDate> day = index -> LocalDate.ofInstant(times.get(index), zone);
        BitSet kept = new BitSet();
        keep(times.size(), last, index -> index, kept);
        keep(times.size(), hourly, index -> times.get(index).atZone(zone).truncatedTo(ChronoUnit.HOURS), kept);
        keep(times.size(), daily, day::apply, kept);
        keep(times.size(), weekly, index -> day.apply(index).with(DayOfWeek.MONDAY), kept);
        keep(times.size(), monthly, index -> YearMonth.from(day.apply(index)), kept);
        return kept.stream().mapToObj(oldestFirst::get).toList();
    }

    private static void keep(int items, int count, IntFunction<Object> period, BitSet kept) {
        Set<Object> periods = new HashSet<>();
        for (int index = items - 1; index >= 0 && periods.size() < count; index--) {
            if (periods.add(period.apply(index))) {
                kept.set(index);
            }
        }
    }
}
