package dev.lockstep.cluster.guest.domain;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.io.IOException;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The part of a guest's record that describes its domain.
///
/// @param volumes the volumes that the domain writes to, ordered by name
/// @param restartAfterSeconds how long the guest's host must be away before another host takes the guest
/// @param media the volumes and snapshots that the domain or its instance only reads, such as ISO images
public record Definition(
        String name,
        String uuid,
        String xml,
        long memoryBytes,
        Set<String> volumes,
        int restartAfterSeconds,
        @JsonInclude(JsonInclude.Include.NON_EMPTY) Set<String> media) {
    /// Leaves room in a volume's name for a disk's target and a number.
    private static final int PREFIX_CHARS_MAX = 50;

    public Definition {
        volumes = Sorted.copyOf(volumes);
        media = Sorted.copyOf(Objects.requireNonNullElse(media, Set.of()));
    }

    public static Definition of(DomainXml domain, int restartAfterSeconds) {
        return new Definition(
                domain.name(),
                domain.uuid(),
                domain.text(),
                domain.memoryBytes(),
                domain.volumes(),
                restartAfterSeconds,
                domain.mediaExports());
    }

    public Definition withRestartAfter(int seconds) {
        return new Definition(name, uuid, xml, memoryBytes, volumes, seconds, media);
    }

    public Definition withMoreVolumes(Set<String> more) {
        Set<String> all = new HashSet<>(volumes);
        all.addAll(more);
        return new Definition(name, uuid, xml, memoryBytes, all, restartAfterSeconds, media);
    }

    /// Returns the definition for a guest whose disks go back in time.
    public Definition withNewGeneration() throws IOException {
        Xml domain = Xml.parse(xml);
        new DomainIdentity(domain).renewGeneration();
        return new Definition(name, uuid, domain.text(), memoryBytes, volumes, restartAfterSeconds, media);
    }

    /// Returns the volumes of the [#media()].
    public List<String> mediaVolumes() {
        return media.stream().map(it -> it.split("@", -1)[0]).distinct().toList();
    }

    /// Returns those of the [#media()] whose content never changes.
    public List<VolumeRecord> readOnlyVolumes(Catalog catalog) {
        return media.stream()
                .flatMap(it -> Stream.ofNullable(catalog.volumes().get(it)))
                .filter(it -> it.isReadOnly() && it.origin() == null)
                .toList();
    }

    /// Returns how the names of the volumes begin that are created for a guest.
    public static String volumePrefix(String guest) {
        String valid = guest.replaceAll("[^A-Za-z0-9._-]", "-").replaceFirst("^(?![A-Za-z0-9])", "vm");
        return Names.shorten(valid, PREFIX_CHARS_MAX);
    }

    /// Returns the name that each volume has in a copy of this guest: `vm1-vda` becomes `vm2-vda`.
    public Map<String, String> volumesOfCopy(String copy) {
        return volumes.stream().collect(Collectors.toMap(it -> it, it -> copy.equals(name) ? it : rename(it, copy)));
    }

    private String rename(String volume, String copy) {
        String prefix = volumePrefix(name);
        String suffix = volume.startsWith(prefix) ? volume.substring(prefix.length()) : "-" + volume;
        return Names.shorten(volumePrefix(copy) + suffix, Names.LABEL_CHARS_MAX);
    }
}
