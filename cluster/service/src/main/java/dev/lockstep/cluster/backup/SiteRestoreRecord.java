package dev.lockstep.cluster.backup;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleIndex;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.control.command.Argument;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;

/// What the [SiteRestore] of one location has yet to restore. The catalog keeps it for the status, and no restore
/// reads it. This is a stored format.
public record SiteRestoreRecord(
        @Argument("The location of the backups.") String location,

        @Argument("The guests and volumes to restore, as `guests/NAME` and `volumes/NAME`.")
        List<String> missing) {
    private static final String PREFIX = "site-restores/";

    public SiteRestoreRecord {
        Objects.requireNonNull(location);
        missing = List.copyOf(missing);
    }

    /// Returns the key of a location's record, relative to the catalog.
    static String key(String location) {
        return PREFIX + UUID.nameUUIDFromBytes(location.getBytes(UTF_8));
    }

    /// Adds to an edit that some volumes and their guests are restored, from whichever backup.
    static void markRestored(Catalog catalog, List<String> volumes, CatalogEdit edit) {
        List<String> restored = new ArrayList<>();
        for (String volume : volumes) {
            restored.add(Destination.path(Target.volume(volume)));
            catalog.guestOf(volume).ifPresent(guest -> restored.add(Destination.path(Target.guest(guest))));
        }
        catalog.records(PREFIX, SiteRestoreRecord.class).forEach((key, record) -> {
            List<String> rest = new ArrayList<>(record.missing);
            if (rest.removeAll(restored)) {
                edit.put(key, new SiteRestoreRecord(record.location, rest));
            }
        });
    }

    /// Returns what the restores of a cluster have left to its operator.
    public static List<Problem> problems(Catalog catalog) {
        return catalog.records(PREFIX, SiteRestoreRecord.class).values().stream()
                .flatMap(it -> it.note(catalog).stream())
                .map(note -> Problem.of(ProblemKind.RESTORE, note))
                .toList();
    }

    private Optional<Note> note(Catalog catalog) {
        Advice cancel = Advice.to(Action.CANCEL_RESTORE).onItem(location);
        if (!missing.isEmpty()) {
            return Optional.of(Note.of(
                    "the restore from %s has not restored %s; unless it is still running, repeat `lockstep backup restore --all` with the same options. To do without them, run %s"
                            .formatted(location, Problem.list(missing), cancel.command()),
                    Advice.to(Action.RESTORE_SITE).onItem(location),
                    cancel));
        }
        if (ScheduleIndex.all(catalog, Schedule.BACKUP).isEmpty()) {
            return Optional.of(Note.of(
                            "the guests and volumes restored from %s are not backed up; run `lockstep backup schedule set`. To do without backups, run %s"
                                    .formatted(location, cancel.command()),
                            Advice.OTHER,
                            cancel)
                    .asNotice());
        }
        return Optional.empty();
    }
}
