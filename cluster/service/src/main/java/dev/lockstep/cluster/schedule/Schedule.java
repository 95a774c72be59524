package dev.lockstep.cluster.schedule;

import dev.lockstep.backup.Retention;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.Sorted;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalTime;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.BiConsumer;
import java.util.function.Function;

/// Recurring work on a target. A target has at most one schedule of each kind.
///
/// Runs are due at the times of a [Cadence], so they do not drift. The first is due at once.
///
/// @param kind selects the job, such as `snapshot` or `backup`
/// @param settings what only that job reads. They are shown to users, and must not contain secrets
public record Schedule(String kind, Target target, long intervalSeconds, Keep keep, Map<String, String> settings) {
    // The kinds.
    public static final String SNAPSHOT = "snapshot";
    public static final String BACKUP = "backup";

    /// The kind of the [#verification] of backups. No schedule of this kind is stored.
    public static final String VERIFICATION = "verification";

    /// The key of the setting with the time of day, as `HH:MM` in the time zone of the retention.
    public static final String AT = "at";

    /// The key of the setting with the bytes per second that one host's backups read, if they are limited.
    public static final String RATE = "rate";

    /// The key of the setting with the location of backups.
    public static final String REPO = "repo";

    /// The key of the setting with the seconds between two verifications; 0 for none.
    public static final String VERIFY_EVERY = "verify-every";

    /// The key of the setting with the bytes per second that a verification reads; 0 for no limit.
    public static final String VERIFY_RATE = "verify-rate";

    // The keys of the settings that encrypt and compress backups.
    public static final String ENCRYPT = "encrypt";
    public static final String COMPRESS = "compress";

    private static final Duration VERIFY_EVERY_DEFAULT = Duration.ofDays(7);

    /// The key of the setting that freezes the file systems of guests.
    public static final String QUIESCE = "quiesce";

    /// The key of the setting with the UUID of the target, if that is a guest. Schedules of 0.2.0-beta4 lack it.
    private static final String GUEST_UUID = "uuid";

    public static final Duration INTERVAL_MAX = Duration.ofDays(366);

    /// The retention, with the meaning of the options of `backup prune`.
    ///
    /// @param zone the ID of the time zone of days, weeks and months, which is the same on whichever host runs
    public record Keep(Retention retention, String zone) {
        public Keep {
            Objects.requireNonNull(retention);
            try {
                ZoneId _ = ZoneId.of(zone);
            } catch (DateTimeException e) {
                throw new IllegalArgumentException("%s is not a time zone".formatted(Names.quote(zone)), e);
            }
        }

        private boolean includes(Keep other) {
            Retention less = other.retention;
            return retention.last() >= less.last()
                    && retention.hourly() >= less.hourly()
                    && retention.daily() >= less.daily()
                    && retention.weekly() >= less.weekly()
                    && retention.monthly() >= less.monthly()
                    && ZoneId.of(zone).getRules().equals(ZoneId.of(other.zone).getRules());
        }

        /// Returns the items to keep, oldest first.
        public <T> List<T> select(List<T> oldestFirst, Function<T, Instant> time) {
            return retention.select(oldestFirst, time, ZoneId.of(zone));
        }
    }

    public Schedule {
        Names.checkLabel("kind of schedule", kind);
        Objects.requireNonNull(target);
        Objects.requireNonNull(keep);
        if (intervalSeconds < 1 || intervalSeconds > INTERVAL_MAX.toSeconds()) {
            throw new IllegalArgumentException("the interval must be between 1 second and 366 days");
        }
        settings = Sorted.copyOf(settings);
    }

    /// Returns this schedule for one guest, so that another guest with the same name does not inherit it.
    Schedule boundTo(String uuid) {
        Map<String, String> bound = new HashMap<>(settings);
        bound.put(GUEST_UUID, uuid);
        return new Schedule(kind, target, intervalSeconds, keep, bound);
    }

    /// Whether the schedule may apply to the volume or guest with this ID.
    boolean admits(String subjectId) {
        return settings.getOrDefault(GUEST_UUID, subjectId).equals(subjectId);
    }

    /// Returns the arguments of the call that sets this schedule of snapshots.
    public ScheduleCalls.SetSnapshots toSnapshotRequest() {
        Retention kept = keep.retention();
        ScheduleRequest request = new ScheduleRequest(
                target.type() == Target.Type.VOLUME ? target.name() : null,
                target.type() == Target.Type.GUEST ? target.name() : null,
                intervalSeconds,
                kept.last(),
                kept.hourly(),
                kept.daily(),
                kept.weekly(),
                kept.monthly(),
                keep.zone(),
                settings.get(AT));
        return new ScheduleCalls.SetSnapshots(request, settings.containsKey(QUIESCE));
    }

    /// Returns the arguments of `lockstep` that set this schedule, with `FILE` for the key of backups.
    public String command() {
        List<String> words = new ArrayList<>(List.of(kind, "schedule", "set"));
        words.add(
                switch (target.type()) {
                    case ALL -> "--all";
                    case GUEST -> "--guest " + ShellWords.quoted(target.name());
                    case VOLUME -> target.name();
                });
        words.add("--every %d --time-zone %s".formatted(intervalSeconds, keep.zone()));
        Retention kept = keep.retention();
        BiConsumer<String, Integer> addCount = (option, count) -> {
            if (count > 0) {
                words.add(option + " " + count);
            }
        };
        addCount.accept("--keep-last", kept.last());
        addCount.accept("--keep-hourly", kept.hourly());
        addCount.accept("--keep-daily", kept.daily());
        addCount.accept("--keep-weekly", kept.weekly());
        addCount.accept("--keep-monthly", kept.monthly());
        settings.forEach((key, value) -> {
            switch (key) {
                case AT, RATE, REPO, VERIFY_EVERY, VERIFY_RATE ->
                    words.add("--" + key + " " + ShellWords.quoted(value));
                case QUIESCE, COMPRESS -> words.add("--" + key);
                case ENCRYPT -> words.add("--key-file FILE");
                default -> {}
            }
        });
        return String.join(" ", words);
    }

    Cadence cadence() {
        long intervalMs = intervalSeconds * 1000;
        Optional<LocalTime> at = Cadence.parse(settings.getOrDefault(AT, "")).filter(_ -> Cadence.fitsDays(intervalMs));
        return new Cadence(intervalMs, at.orElse(null), ZoneId.of(keep.zone()));
    }

    /// Returns an empty text unless the schedule is bound to a guest.
    String guestUuid() {
        return settings.getOrDefault(GUEST_UUID, "");
    }

    boolean isBoundTo(String uuid) {
        return uuid.equals(settings.get(GUEST_UUID));
    }

    /// Whether this schedule continues the series of another one, and prunes nothing earlier than that would.
    boolean keepsAsLongAs(Schedule other) {
        return keep.includes(other.keep)
                && intervalSeconds >= other.intervalSeconds
                && location().equals(other.location())
                && other.admits(guestUuid());
    }

    /// Returns the location of backups; an empty text for snapshots.
    public String location() {
        return settings.getOrDefault(REPO, "");
    }

    /// Returns a numeric setting, or a default if it is absent or invalid.
    public long number(String key, long otherwise) {
        String text = settings.getOrDefault(key, "");
        return text.matches("[0-9]{1,18}") ? Long.parseLong(text) : otherwise;
    }

    /// Returns the seconds between two verifications; 0 if they run only on request.
    long verifySeconds() {
        return number(VERIFY_EVERY, VERIFY_EVERY_DEFAULT.toSeconds());
    }

    /// Returns the schedule on which this schedule's backups are verified.
    Schedule verification() {
        long seconds = verifySeconds() == 0 ? intervalSeconds : Math.min(verifySeconds(), INTERVAL_MAX.toSeconds());
        return new Schedule(VERIFICATION, target, seconds, keep, settings);
    }
}
