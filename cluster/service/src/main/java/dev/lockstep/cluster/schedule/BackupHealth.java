package dev.lockstep.cluster.schedule;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What the cluster knows about the backups of one volume or guest, at the location of its schedule. It is a part of
/// the [RunRecord]. Times are those of backups, in milliseconds since the epoch, and 0 for none.
///
/// @param newestMs the last backup that a run has written
/// @param goodMs the newest backup that is present and not known to be damaged
/// @param verifiedMs the newest backup that has passed a verification
/// @param absence why the last backup cannot be found; null if it can
/// @param warning what the last run has left undone although it wrote a backup; null if there is nothing
/// @param postponedPrunes how many runs in a row could not prune, because another command used the repository
/// @param fullRequest a random value while the next backup must be full, and otherwise null
public record BackupHealth(
        long newestMs,
        long goodMs,
        long verifiedMs,
        @Nullable String absence,
        @Nullable String warning,
        int postponedPrunes,
        @Nullable String fullRequest,
        Damage damage) {
    static final BackupHealth UNKNOWN =
            new BackupHealth(0, 0, 0, null, null, 0, null, new Damage(null, List.of(), List.of()));

    /// The damage in a repository.
    ///
    /// @param alert describes the last discovery, until a later run has written a backup; otherwise null
    /// @param backups the IDs of the damaged backups
    /// @param differing the images that match their checksum, but not the snapshot from which they were copied
    public record Damage(@Nullable String alert, List<Integer> backups, List<String> differing) {
        public Damage {
            backups = List.copyOf(backups);
            differing = List.copyOf(differing);
        }
    }

    public BackupHealth {
        Objects.requireNonNull(damage);
    }

    /// Returns the state after a new backup. Requests and alerts that have arrived during the run remain.
    ///
    /// @param before the state in which the run began
    public BackupHealth backedUp(long timeMs, BackupHealth before) {
        return new BackupHealth(
                timeMs,
                timeMs,
                presentVerifiedMs(),
                null,
                warning,
                postponedPrunes,
                Objects.equals(fullRequest, before.fullRequest) ? null : fullRequest,
                Objects.equals(damage.alert, before.damage.alert)
                        ? new Damage(null, damage.backups, damage.differing)
                        : damage);
    }

    /// Returns the state after a look at the repository.
    public BackupHealth found(long nextGoodMs, @Nullable String nextAbsence) {
        return new BackupHealth(
                newestMs, nextGoodMs, verifiedMs, nextAbsence, warning, postponedPrunes, fullRequest, damage);
    }

    public BackupHealth withVerified(long timeMs) {
        return new BackupHealth(newestMs, goodMs, timeMs, absence, warning, postponedPrunes, fullRequest, damage);
    }

    public BackupHealth withWarning(@Nullable String next, int postponed) {
        return new BackupHealth(newestMs, goodMs, verifiedMs, absence, next, postponed, fullRequest, damage);
    }

    public BackupHealth withFullRequest(@Nullable String next) {
        return new BackupHealth(newestMs, goodMs, verifiedMs, absence, warning, postponedPrunes, next, damage);
    }

    public BackupHealth withDamage(Damage next) {
        return new BackupHealth(newestMs, goodMs, verifiedMs, absence, warning, postponedPrunes, fullRequest, next);
    }

    /// Whether the last successful run may have left no usable backup.
    boolean isImpaired() {
        return absence != null || damage.alert != null;
    }

    /// Returns `verifiedMs`, or 0 if that backup has been lost.
    long presentVerifiedMs() {
        return isImpaired() && goodMs < verifiedMs ? 0 : verifiedMs;
    }

    /// Returns what needs attention.
    Stream<String> problems() {
        return Stream.of(damage.alert, absence, warning).filter(Objects::nonNull);
    }
}
