package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.runtime.Time;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubSchedule;
import dev.lockstep.scrub.ScrubSettings;
import java.time.Duration;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The part of a volume's status that follows from its [ScrubRecord].
public final class ScrubReport {
    private final ClusterView view;
    private final VolumeRecord volume;
    private final ScrubRecord record;
    private final ScrubSettings settings;
    private final long nowMs = Time.now().toEpochMilli();

    public ScrubReport(ClusterView view, VolumeRecord volume) {
        this.view = view;
        this.volume = volume;
        record = view.scrub(volume);
        settings = view.catalog().scrubSettings();
    }

    private long differingBytes() {
        return view.differingBytes(volume);
    }

    /// Returns the health of the volume, given that of its members.
    public VolumeStatus.Health health(VolumeStatus.Health members) {
        return members == VolumeStatus.Health.HEALTHY && differingBytes() > 0 ? VolumeStatus.Health.DEGRADED : members;
    }

    public VolumeStatus.Scrub status() {
        return new VolumeStatus.Scrub(
                record.completedMs() == 0 ? null : age().toSeconds(),
                record.last().repairedBytes(),
                record.last().repairedHosts(),
                differingBytes(),
                record.current().endBytes(),
                obstacle());
    }

    private Duration age() {
        return Duration.ofMillis(Math.max(0, nowMs - record.completedMs()));
    }

    private @Nullable String obstacle() {
        if (!settings.isEnabled()) {
            return "scrubbing is switched off";
        }

        if (hasOneInSync() && view.membership(volume).orElseThrow().members().size() > 1) {
            return "scrubbing waits until a second replica is in sync";
        }
        return null;
    }

    private boolean hasOneInSync() {
        return view.membership(volume).filter(it -> it.inSync().size() == 1).isPresent();
    }

    /// Returns what needs attention.
    public Optional<Note> note() {
        if (differingBytes() > 0 && hasOneInSync()) {
            Advice keep =
                    Advice.to(Action.KEEP_ONE_REPLICA).onVolume(volume.name()).withLoss(true);
            return Optional.of(Note.of(
                    "its replicas differed in %d bytes, and only one is in sync; restore another, or keep this one with %s"
                            .formatted(differingBytes(), keep.command()),
                    Advice.WAIT,
                    keep));
        }
        if (differingBytes() > 0) {
            Advice repair =
                    Advice.to(Action.REPAIR_VOLUME).onVolume(volume.name()).withLoss(true);
            return Optional.of(repair.note(
                    "its replicas differ in %d bytes; `lockstep volume verify %s` lists the ranges, and %s rewrites them, from HOST where no majority agrees"
                            .formatted(differingBytes(), volume.name(), repair.command())));
        }
        Advice raise = Advice.to(Action.RAISE_SCRUB_RATE);
        return obstacle() == null && ScrubSchedule.isOverdue(settings, record.completedMs(), nowMs)
                ? Optional.of(raise.note("it was last scrubbed %d days ago; check the log of its primary, or raise %s"
                        .formatted(age().toDays(), raise.command())))
                : Optional.empty();
    }
}
