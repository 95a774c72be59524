package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;

/// Looks up the reverts that are under way, without I/O.
public final class PendingReverts {
    /// The [Pin#holder] of a snapshot that is being restored.
    public static final String HOLDER = "a revert";

    /// The revert of all volumes of a guest, which pins their snapshots.
    ///
    /// @param host the host that executes it
    /// @param token random; it distinguishes the reverts of a guest
    public record Intent(String snapshotId, String host, String token) {
        public Intent {
            Objects.requireNonNull(snapshotId);
            Objects.requireNonNull(host);
            Objects.requireNonNull(token);
        }
    }

    private PendingReverts() {}

    public static Optional<Intent> intent(Catalog catalog, String guest) {
        return catalog.record(Catalog.GUEST_REVERTS + guest, Intent.class);
    }

    /// Returns the ID of the snapshot to which a volume's members have stored a revert.
    public static Optional<String> storedTarget(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).flatMap(Membership::revertTo).map(Nonce::toString);
    }

    /// Returns the IDs of the snapshots to which a volume and its guest are being reverted.
    public static List<String> targets(ClusterView view, VolumeRecord volume) {
        Stream<String> ofGuest = view.catalog().records(Catalog.GUEST_REVERTS, Intent.class).values().stream()
                .map(Intent::snapshotId)
                .filter(id -> new SnapshotIndex(view.catalog()).isComplete(volume.id() + "/" + id));
        return Stream.concat(storedTarget(view, volume).stream(), ofGuest)
                .distinct()
                .toList();
    }

    /// Whether a revert of a volume is being prepared or has begun.
    public static boolean isPending(ClusterView view, VolumeRecord volume) {
        return new SnapshotIndex(view.catalog())
                .of(volume).stream()
                        .anyMatch(it -> SnapshotIndex.holders(view, it).contains(HOLDER));
    }

    static List<Note> notes(ClusterView view, VolumeRecord volume) {
        String text =
                "it is being reverted to %s, and refuses clients meanwhile; if it lacks space, add some or delete other snapshots, or else see `lockstep snapshot revert --help`";
        return targets(view, volume).stream()
                .map(id -> new SnapshotIndex(view.catalog())
                        .find(volume, id)
                        .map(it -> Note.of(text.formatted(it.fullName()), Advice.WAIT, it.revert()))
                        .orElseGet(() -> Advice.WAIT.note(text.formatted(id))))
                .toList();
    }
}
