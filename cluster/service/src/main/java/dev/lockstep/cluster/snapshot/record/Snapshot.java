package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// A complete snapshot of one volume, as the catalog stores it.
///
/// @param id random; the snapshots of a group, which were taken at one instant, share it
/// @param volume the volume's name
/// @param sizeBytes the size that the volume's replicas had
/// @param timeMs when it was taken, since the epoch
/// @param sequence orders a volume's snapshots from old to new, whatever the hosts' clocks show
/// @param quiesced whether the guest's file systems were frozen
/// @param guest null unless it belongs to the snapshot of a guest
public record Snapshot(
        String id,
        String name,
        String volume,
        String volumeId,
        long sizeBytes,
        long timeMs,
        long sequence,
        Owner owner,
        boolean quiesced,
        @Nullable GuestPart guest) {
    /// Begins the name of a restore's snapshot, before 8 hexadecimal digits.
    public static final String RESTORE_PREFIX = "before-restore-";

    private static final Pattern RESTORE_NAME = Pattern.compile(RESTORE_PREFIX + "[0-9a-f]{8}");
    private static final Pattern ID = Pattern.compile("[0-9a-f]{32}");

    /// What has taken a snapshot, and deletes it. The names are stored in the catalog.
    public enum Owner {
        USER,
        /// A snapshot schedule, whose retention applies to it.
        SCHEDULE,
        /// The backups. It does not keep its volume from being deleted.
        BACKUP,
        /// A restore that overwrites the volume. While it exists, the volume refuses other clients.
        RESTORE;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// The guest of a snapshot.
    ///
    /// @param definition the hash under which the catalog stores its definition, once for all snapshots that
    ///     have it
    /// @param volumes the names of all volumes in the group
    public record GuestPart(String name, String definition, List<String> volumes) {
        public GuestPart {
            Objects.requireNonNull(name);
            Objects.requireNonNull(definition);
            volumes = List.copyOf(volumes);
        }
    }

    public Snapshot {
        if (!isId(id)) {
            throw new IllegalArgumentException("%s is not the ID of a snapshot".formatted(Names.quote(id)));
        }
        Names.checkLabel("snapshot name", name);
        Names.checkVolume(volume);
        Names.checkLabel("volume ID", volumeId);
        Objects.requireNonNull(owner);
    }

    public static boolean isId(String text) {
        return ID.matcher(text).matches();
    }

    /// Whether a restore has taken it. Once the restore has ended, the catalog records that only in the name.
    boolean isOfRestore() {
        return owner == Owner.RESTORE || RESTORE_NAME.matcher(name).matches();
    }

    /// Returns `VOLUME@NAME`, which is also the name of its export.
    public String fullName() {
        return volume + "@" + name;
    }

    /// Returns it with the size that clients see.
    public Snapshot withoutHeader(VolumeRecord owning) {
        long bytes = sizeBytes - owning.headerBytes();
        return new Snapshot(id, name, volume, volumeId, bytes, timeMs, sequence, owner, quiesced, guest);
    }

    public Instant time() {
        return Instant.ofEpochMilli(timeMs);
    }

    /// Returns the advice to delete it, or the guest's snapshot of which it is a part.
    Advice deletion() {
        Advice advice = Advice.to(Action.DELETE_SNAPSHOT).onItem(name);
        return guest == null ? advice.onVolume(volume) : advice.onGuest(guest.name());
    }

    /// Returns the advice to revert its volume to it.
    public Advice revert() {
        return Advice.to(Action.REVERT_SNAPSHOT).onVolume(volume).onItem(name).withLoss(true);
    }

    /// Returns the end of its keys in the catalog.
    public String key() {
        return volumeId + "/" + id;
    }
}
