package dev.lockstep.cluster.backup;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What a backup holds beside its disks, as the attachment `cluster.json`. This is a stored format.
///
/// @param replicas the requested number of replicas, by the volume's name
/// @param guest null for the backup of a volume
/// @param settings by the volume's name; empty in a backup of 0.2.0-beta4
/// @param snapshotLimits by the volume's name; empty in a backup of 0.2.0-beta4
/// @param policy the guest's; null if it has none
/// @param media the SHA-256 of each read-only volume, by its name; empty in a backup of 0.2.0-beta4
/// @param saved null in a backup of 0.2.0-beta8 or earlier
/// @param keyIds the fingerprint of the key of each encrypted volume, by its name. Its disk is the LUKS image
record Contents(
        Map<String, Integer> replicas,
        @Nullable Definition guest,
        Map<String, VolumeSettings> settings,
        Map<String, SnapshotLimits> snapshotLimits,
        @Nullable GuestPolicy policy,
        Map<String, String> media,
        @Nullable SavedSettings saved,
        @JsonInclude(JsonInclude.Include.NON_EMPTY) Map<String, String> keyIds) {
    private static final String NAME = "cluster.json";

    Contents {
        keyIds = Sorted.copyOf(Objects.requireNonNullElse(keyIds, Map.of()));
        media = Sorted.copyOf(Objects.requireNonNullElse(media, Map.of()));
        replicas = Sorted.copyOf(replicas);
        settings = Sorted.copyOf(Objects.requireNonNullElse(settings, Map.of()));
        snapshotLimits = Sorted.copyOf(Objects.requireNonNullElse(snapshotLimits, Map.of()));
    }

    static Contents of(Catalog catalog, List<VolumeRecord> volumes, @Nullable Definition guest) {
        List<Target> subjects = Stream.concat(
                        Stream.ofNullable(guest).map(it -> Target.guest(it.name())),
                        volumes.stream().map(it -> Target.volume(it.name())))
                .toList();
        return new Contents(
                volumes.stream().collect(Collectors.toMap(VolumeRecord::name, VolumeRecord::replicas)),
                guest,
                volumes.stream().collect(Collectors.toMap(VolumeRecord::name, it -> VolumeSettings.of(catalog, it))),
                volumes.stream().collect(Collectors.toMap(VolumeRecord::name, it -> SnapshotLimits.of(catalog, it))),
                guest == null
                        ? null
                        : catalog.record(GuestPolicy.PREFIX + guest.name(), GuestPolicy.class)
                                .orElse(null),
                volumes.stream()
                        .filter(VolumeRecord::isReadOnly)
                        .collect(Collectors.toMap(VolumeRecord::name, it -> Objects.requireNonNull(it.sha256()))),
                SavedSettings.of(catalog, subjects),
                volumes.stream()
                        .filter(it -> it.keyId() != null)
                        .collect(Collectors.toMap(VolumeRecord::name, it -> Objects.requireNonNull(it.keyId()))));
    }

    /// Reads the attachments of any backup, also of one that no cluster has taken.
    static Contents of(Map<String, byte[]> attachments) throws IOException {
        byte[] json = attachments.get(NAME);
        return json == null
                ? new Contents(Map.of(), null, Map.of(), Map.of(), null, Map.of(), null, Map.of())
                : RecordJson.parse(new String(json, UTF_8), Contents.class);
    }

    Map<String, byte[]> toAttachments() {
        return Map.of(NAME, RecordJson.text(this).getBytes(UTF_8));
    }
}
