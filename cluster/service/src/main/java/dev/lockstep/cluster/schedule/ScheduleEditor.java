package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.schedule.ScheduleIndex.Assignment;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;

/// Sets and removes schedules. No change shortens the life of existing backups or snapshots without a warning.
/// Thread-safe.
public final class ScheduleEditor {
    private static final int BATCH_KEYS = CatalogEdit.KEYS_MAX - 2;

    private final CatalogStore store;
    private final Function<ClusterView, ScheduleIndex> indexes;

    ScheduleEditor(CatalogStore store, Function<ClusterView, ScheduleIndex> indexes) {
        this.store = store;
        this.indexes = indexes;
    }

    /// Stores a schedule, which replaces that of the same kind and target, and returns its status.
    ///
    /// @param hasEarlier whether the target may have backups or scheduled snapshots already
    /// @throws IOException if it is invalid, or its target does not exist
    public ScheduleStatus put(Schedule schedule, boolean hasEarlier) throws IOException, InterruptedException {
        AtomicBoolean shortens = new AtomicBoolean();
        ClusterView stored = change(view -> {
            check(view, schedule);
            shortens.set(
                    hasEarlier && new RetentionScope(view.catalog(), index(view).bind(schedule)).mayShorten());
            return new CatalogEdit()
                    .put(
                            ScheduleIndex.key(schedule.kind(), schedule.target()),
                            index(view).bind(schedule));
        });
        ScheduleStatus status =
                index(stored).status(index(stored).bind(schedule), Time.now().toEpochMilli());
        String warning =
                "this retention also applies to the existing %1$ss of %2$s, so runs may prune those that an earlier schedule would have kept; `lockstep %1$s pin` protects one"
                        .formatted(schedule.kind(), schedule.target());
        return new ScheduleStatus(status.schedule(), status.runs(), status.notes(), shortens.get() ? warning : null);
    }

    /// Changes schedules, and forgets the runs that no schedule covers any more, or whose location has changed.
    private ClusterView change(CatalogStore.Change change) throws IOException, InterruptedException {
        List<String> outdated = new ArrayList<>();
        ClusterView stored = store.update(view -> {
            CatalogEdit edit = change.decide(view);
            Map<String, String> before = index(view).locations();
            Map<String, String> after = index(view).with(edit).locations();
            outdated.clear();
            view.catalog().entries(ScheduleIndex.RUNS).keySet().stream()
                    .filter(key -> !Objects.equals(before.get(key), after.get(key)))
                    .forEach(outdated::add);
            return forget(edit, outdated, 0);
        });
        for (int done = BATCH_KEYS; done < outdated.size(); done += BATCH_KEYS) {
            CatalogEdit edit = forget(new CatalogEdit(), outdated, done);
            stored = store.update(_ -> edit);
        }
        return stored;
    }

    private static CatalogEdit forget(CatalogEdit edit, List<String> keys, int start) {
        keys.stream().skip(start).limit(BATCH_KEYS).forEach(edit::delete);
        return edit;
    }

    /// Returns the volumes and guests that a schedule would cover, without I/O.
    public List<Target> subjects(ClusterView view, Schedule schedule) {
        return index(view).tasks(schedule).stream().map(Assignment::subject).toList();
    }

    /// Rejects a schedule as [#put] does, without I/O.
    public void check(ClusterView view, Schedule schedule) throws IOException {
        if (schedule.keep().retention().keepsNothing()) {
            throw new IOException(
                    "it would keep no %s; pass a --keep option with 1 or more".formatted(schedule.kind()));
        }
        if (schedule.settings().containsKey(Schedule.QUIESCE)
                && schedule.target().type() == Target.Type.VOLUME
                && !mayBeMounted(view.catalog(), schedule.target().name())) {
            throw new IOException("--quiesce needs --guest or --all, or a mounted volume");
        }
        Target.Type type = schedule.target().type();
        if (type != Target.Type.ALL && index(view).tasks(schedule).isEmpty()) {
            throw new IOException("there is no such %s; see `lockstep %s list`".formatted(type, type));
        }
    }

    /// A restore sets a volume's schedule before the operator can mount it again.
    private static boolean mayBeMounted(Catalog catalog, String name) {
        VolumeRecord volume = catalog.volumes().get(name);
        return VolumeClaim.holderOf(catalog, name).isPresent()
                || (volume != null && VolumeSettings.of(catalog, volume).restored() != null);
    }

    /// Removes a schedule. A run that is under way is interrupted, unless the schedule for all continues it.
    void remove(String kind, Target target) throws IOException, InterruptedException {
        String key = ScheduleIndex.key(kind, target);
        try {
            ClusterView _ = change(view -> {
                if (view.catalog().get(key).isEmpty()) {
                    throw new IOException("there is no such schedule");
                }
                CatalogEdit edit = new CatalogEdit().delete(key);
                Optional<Schedule> own =
                        view.catalog().record(key, Schedule.class).filter(_ -> !target.equals(Target.ALL));
                if (own.isPresent()) {
                    new RetentionScope(view.catalog(), own.get())
                            .protect(edit, Time.now().toEpochMilli());
                }
                return edit;
            });
        } catch (IOException e) {
            throw new IOException("cannot remove the schedule of %s: %s".formatted(target, e.getMessage()), e);
        }
    }

    private ScheduleIndex index(ClusterView view) {
        return indexes.apply(view);
    }
}
