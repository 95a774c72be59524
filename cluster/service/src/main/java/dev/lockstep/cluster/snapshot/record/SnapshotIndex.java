package dev.lockstep.cluster.snapshot.record;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.Digests;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.util.Comparator;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Optional;
import java.util.SequencedMap;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Looks up the snapshots in one version of the catalog, without I/O. Immutable.
///
/// Each state of a snapshot has a key of its own, which ends in `VOLUME-ID/SNAPSHOT-ID`. `cluster recover`
/// unites the keys of catalogs that have diverged, so the states have a precedence: deleted, complete, aborted,
/// pending.
public record SnapshotIndex(Catalog catalog) {
    public static final String COMPLETE = "snapshots/";
    public static final String PENDING = "pending-snapshots/";
    public static final String ABORTED = "aborted-snapshots/";
    public static final String DELETED = "deleted-snapshots/";
    public static final String PINS = "snapshot-pins/";
    public static final String DEFINITIONS = "snapshot-definitions/";

    private static final Comparator<Snapshot> BY_AGE =
            Comparator.comparingLong(Snapshot::sequence).thenComparing(Snapshot::id);

    /// Returns the snapshots of a volume, oldest first.
    public List<Snapshot> of(VolumeRecord volume) {
        return catalog.records(COMPLETE + volume.id() + "/", Snapshot.class).values().stream()
                .filter(it -> catalog.get(DELETED + it.key()).isEmpty())
                .sorted(BY_AGE)
                .toList();
    }

    /// Returns the full names of a volume's snapshots by their IDs, oldest first.
    public static SequencedMap<String, String> fullNames(Catalog catalog, VolumeRecord volume) {
        SequencedMap<String, String> names = new LinkedHashMap<>();
        new SnapshotIndex(catalog).of(volume).forEach(it -> names.put(it.id(), it.fullName()));
        return names;
    }

    /// Returns the snapshot from before a restore that has not completed; empty if there is none.
    public Optional<Snapshot> beforeRestore(VolumeRecord volume) {
        return of(volume).stream()
                .filter(it -> it.owner() == Snapshot.Owner.RESTORE)
                .findFirst();
    }

    /// Describes a restore from a backup that has not completed; empty if there is none.
    Optional<Note> restoreNote(VolumeRecord volume) {
        return beforeRestore(volume)
                .map(it -> Note.of(
                        "a restore from a backup is under way or was interrupted, so it refuses clients; repeat the restore, or revert to %s and delete that snapshot"
                                .formatted(it.fullName()),
                        Advice.to(Action.RESTORE_VOLUME).onVolume(volume.name()).withForce(true),
                        it.revert(),
                        it.deletion()));
    }

    /// Returns why the volume with a name must not be used; empty if it may be, or does not exist.
    public Optional<String> refusal(String name) {
        return Optional.ofNullable(catalog.volumes().get(name))
                .flatMap(this::restoreNote)
                .map(note -> "the volume %s may be partly overwritten: %s".formatted(name, note.text()));
    }

    /// Returns the snapshots of all volumes, by the volume's name and then oldest first.
    public List<Snapshot> all() {
        return catalog.volumes().values().stream()
                .flatMap(it -> of(it).stream())
                .toList();
    }

    /// Returns the snapshot of a volume that has this name or ID.
    public Optional<Snapshot> find(VolumeRecord volume, String nameOrId) {
        return of(volume).reversed().stream()
                .filter(it -> it.name().equals(nameOrId) || it.id().equals(nameOrId))
                .findFirst();
    }

    /// Returns the snapshot of a volume.
    ///
    /// @throws IOException if there is no such volume or snapshot
    public Snapshot require(SnapshotName name) throws IOException {
        VolumeRecord volume = catalog.select(name.subject());
        return find(volume, name.name())
                .orElseThrow(() -> new IOException("the volume %s has no snapshot %s; see `lockstep snapshot list %s`"
                        .formatted(volume.name(), Names.quote(name.name()), volume.name())));
    }

    /// Returns the volume of a snapshot; empty if either has been deleted.
    public Optional<VolumeRecord> volumeOf(Snapshot snapshot) {
        return Optional.ofNullable(catalog.volumes().get(snapshot.volume()))
                .filter(it -> it.id().equals(snapshot.volumeId()) && isComplete(snapshot.key()));
    }

    /// Returns the volume of a snapshot.
    ///
    /// @throws IOException if either has been deleted
    public VolumeRecord requireVolume(Snapshot snapshot) throws IOException {
        return volumeOf(snapshot)
                .orElseThrow(() -> new IOException("the snapshot %s has been deleted".formatted(snapshot.fullName())));
    }

    /// Returns the IDs of a volume's deleted snapshots that still have a tombstone.
    public Set<String> deleted(VolumeRecord volume) {
        String prefix = DELETED + volume.id() + "/";
        return catalog.entries(prefix).keySet().stream()
                .map(key -> key.substring(prefix.length()))
                .collect(Collectors.toSet());
    }

    public boolean isComplete(String key) {
        return catalog.get(COMPLETE + key).isPresent()
                && catalog.get(DELETED + key).isEmpty();
    }

    /// Returns what is left of the snapshots of a guest, oldest first. The guest need not exist any more.
    public List<List<Snapshot>> ofGuest(String guest) {
        return all().stream()
                .filter(it -> it.guest() != null && it.guest().name().equals(guest))
                .collect(Collectors.groupingBy(Snapshot::id))
                .values()
                .stream()
                .sorted(Comparator.comparing(List::getFirst, BY_AGE))
                .toList();
    }

    /// Returns what is left of the snapshot of a guest.
    ///
    /// @throws IOException if nothing is
    public List<Snapshot> requireParts(SnapshotName name) throws IOException {
        return ofGuest(name.subject()).reversed().stream()
                .filter(it -> it.getFirst().name().equals(name.name())
                        || it.getFirst().id().equals(name.name()))
                .findFirst()
                .orElseThrow(() -> new IOException("the guest %s has no snapshot %s; see `lockstep snapshot list`"
                        .formatted(Names.quote(name.subject()), Names.quote(name.name()))));
    }

    /// Adds a pin to an edit, which may also create its holder.
    ///
    /// @param id distinguishes the pins of a snapshot, as the ID of a clone does
    /// @throws IOException if the snapshot has been deleted
    public CatalogEdit pin(CatalogEdit edit, Snapshot snapshot, String id, Pin pin) throws IOException {
        VolumeRecord _ = requireVolume(snapshot);
        return edit.put(pinKey(snapshot, id), pin);
    }

    public static String pinKey(Snapshot snapshot, String id) {
        return PINS + snapshot.key() + "/" + id;
    }

    /// Returns the holders of the pins of a snapshot.
    public static List<String> holders(ClusterView view, Snapshot snapshot) {
        return holders(view, snapshot, _ -> true);
    }

    private static List<String> holders(ClusterView view, Snapshot snapshot, Predicate<Pin> counted) {
        Stream<String> pins = view.catalog().records(pinKey(snapshot, ""), Pin.class).values().stream()
                .filter(counted.and(it -> it.holds(view)))
                .map(Pin::holder);
        Stream<String> revert = new SnapshotIndex(view.catalog())
                .volumeOf(snapshot).stream()
                        .filter(it -> PendingReverts.targets(view, it).contains(snapshot.id()))
                        .map(_ -> PendingReverts.HOLDER);
        return Stream.concat(pins, revert).distinct().toList();
    }

    /// Rejects pinned snapshots with a message that names the holder.
    public static void requireUnpinned(ClusterView view, List<Snapshot> snapshots) throws IOException {
        for (Snapshot snapshot : snapshots) {
            if (view.catalog().get(pinKey(snapshot, Pin.OPERATOR_ID)).isPresent()) {
                throw new IOException(
                        "%s is pinned; run `lockstep snapshot unpin` first".formatted(snapshot.fullName()));
            }
            List<String> holders = holders(view, snapshot, it -> !it.weak());
            if (!holders.isEmpty()) {
                throw new IOException("%s is in use by %s; try again when that is complete"
                        .formatted(snapshot.fullName(), String.join(" and ", holders)));
            }
        }
    }

    /// Returns the value of [Snapshot.GuestPart#definition].
    public static String hash(String definition) {
        return HexFormat.of().formatHex(Digests.sha256().digest(definition.getBytes(UTF_8)), 0, 16);
    }
}
