package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.VolumeCopies;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.qmp.Json;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Collectors;

/// Formats the status of a cluster for a terminal.
///
/// @hidden
public final class StatusText {
    private static final int PERCENT = 100;
    private static final String NONE = "-";

    private StatusText() {}

    /// Returns the hosts, the volumes that are not healthy, and what needs attention.
    static String of(ClusterStatus cluster) {
        List<VolumeStatus> unsettled =
                cluster.volumes().stream().filter(volume -> !volume.settled()).toList();
        long healthy = cluster.volumes().stream()
                .filter(volume -> volume.health() == VolumeStatus.Health.HEALTHY)
                .count();
        List<String> parts = new ArrayList<>();
        // A catalog that has been read lists at least the host that answers.
        parts.add(
                cluster.hosts().isEmpty()
                        ? "The cluster's state is unknown until a majority of etcd is available."
                        : "%d of %d hosts online, %d of %d volumes healthy; a lost replica is rebuilt after %d s%s"
                                .formatted(
                                        cluster.hosts().stream()
                                                .filter(ClusterStatus.HostStatus::online)
                                                .count(),
                                        cluster.hosts().size(),
                                        healthy,
                                        cluster.volumes().size(),
                                        cluster.replaceAfterSeconds(),
                                        Optional.ofNullable(cluster.rebuildBytesPerSecond())
                                                .map(it -> ", at up to %s/s".formatted(Sizes.human(it)))
                                                .orElse("")));
        parts.add(table(
                cluster.hosts(),
                host -> Json.object()
                        .put("HOST", host.name())
                        .put("STATE", state(host))
                        .put("ZONE", host.zone().isEmpty() ? NONE : host.zone())
                        .put("CAPACITY", host.capacityBytes() == 0 ? NONE : Sizes.human(host.capacityBytes()))
                        .put("FREE", host.online() ? Sizes.human(host.freeBytes()) : NONE)
                        .put("PROVISIONED", Sizes.human(host.provisionedBytes()))
                        .put("REPLICAS", host.replicas())
                        .put("PRIMARIES", host.primaries())
                        .put("VERSION", version(host))));
        parts.add(guests(cluster.guests()));
        parts.add(volumes(unsettled));
        parts.add(
                cluster.attention().isEmpty()
                        ? "Nothing needs attention."
                        : cluster.attention().stream().collect(Collectors.joining("\n- ", "Needs attention:\n- ", "")));
        return parts.stream().filter(part -> !part.isEmpty()).collect(Collectors.joining("\n\n"));
    }

    /// A host that answers with an earlier release reports no formats.
    private static String version(ClusterStatus.HostStatus host) {
        if (host.format() == 0) {
            return NONE;
        }
        return "%s (format %d)".formatted(host.version() == null ? "older" : host.version(), host.format());
    }

    private static String state(ClusterStatus.HostStatus host) {
        return (host.online() ? "online" : "offline")
                + (host.mode() == HostRecord.Mode.ACTIVE ? "" : ", " + host.mode());
    }

    /// Returns a table with one row for each guest; empty if there are none.
    static String guests(List<GuestStatus> guests) {
        return table(
                guests,
                guest -> Json.object()
                        .put("GUEST", guest.name())
                        .put(
                                "STATE",
                                guest.state() + (guest.pauseReason() == null ? "" : " (" + guest.pauseReason() + ")"))
                        .put("HOST", guest.host())
                        .put("VOLUMES", String.join(",", guest.volumes())));
    }

    /// Returns a table with one row for each volume; empty if there are none.
    static String volumes(List<VolumeStatus> volumes) {
        return table(
                volumes,
                volume -> Json.object()
                        .put("VOLUME", volume.name())
                        .put("SIZE", Sizes.human(volume.sizeBytes()))
                        .put("HEALTH", volume.health().toString())
                        .put("IN-SYNC", volume.inSync() + "/" + volume.replicas())
                        .put("PRIMARY", Objects.requireNonNullElse(volume.primary(), NONE))
                        .put("CLIENTS", volume.clients())
                        .put("GUEST", Objects.requireNonNullElse(volume.guest(), NONE))
                        .put("REPLICAS", replicas(volume)));
    }

    /// Returns the details of one volume.
    static String of(VolumeStatus volume) {
        List<String> lines = new ArrayList<>(List.of(volumes(List.of(volume)), "", "URI: " + volume.export()));
        // The service of an earlier release reports no scrub.
        Optional.ofNullable(volume.scrub()).ifPresent(it -> lines.add("Last scrub: " + scrub(it, volume.sizeBytes())));
        Optional.ofNullable(volume.limits())
                .map(StatusText::limits)
                .filter(it -> !it.isEmpty())
                .ifPresent(it -> lines.add("Limits: " + it));
        volume.notes().forEach(note -> lines.add("Note: " + note));
        return String.join("\n", lines);
    }

    private static String limits(VolumeStatus.Limits limits) {
        List<String> set = new ArrayList<>();
        if (limits.iops() > 0) {
            set.add(limits.iops() + " IOPS");
        }
        if (limits.bytesPerSecond() > 0) {
            set.add(Sizes.human(limits.bytesPerSecond()) + "/s");
        }
        return String.join(", ", set);
    }

    private static String scrub(VolumeStatus.Scrub scrub, long sizeBytes) {
        List<String> facts = new ArrayList<>();
        facts.add(scrub.ageSeconds() == null ? "never" : age(Duration.ofSeconds(scrub.ageSeconds())) + " ago");
        if (scrub.repairedBytes() > 0) {
            facts.add("repaired " + Sizes.human(scrub.repairedBytes())
                    + (scrub.repairedHosts().isEmpty() ? "" : " on " + String.join(", ", scrub.repairedHosts())));
        }
        if (scrub.differingBytes() > 0) {
            facts.add("the replicas differ in " + Sizes.human(scrub.differingBytes()));
        } else if (scrub.ageSeconds() != null && scrub.repairedBytes() == 0) {
            facts.add("no differences");
        }
        if (scrub.obstacle() != null) {
            facts.add(scrub.obstacle());
        } else if (scrub.progressBytes() > 0) {
            facts.add("the next one has reached " + percent(scrub.progressBytes(), sizeBytes));
        }
        return String.join("; ", facts);
    }

    private static String age(Duration age) {
        return age.toDays() > 1
                ? age.toDays() + " days"
                : age.toHours() > 1
                        ? age.toHours() + " h"
                        : age.toMinutes() > 1 ? age.toMinutes() + " min" : age.toSeconds() + " s";
    }

    /// Returns the copies of a volume, and what choosing each may lose.
    static String of(VolumeCopies volume) {
        List<String> lines = new ArrayList<>(List.of("%s is %s.".formatted(volume.name(), volume.health()), ""));
        lines.add(table(
                volume.copies(),
                copy -> Json.object()
                        .put("HOST", copy.host())
                        .put("REACHABLE", copy.reachable() ? "yes" : "no")
                        .put("IN-SYNC-SET", copy.inSyncSet() ? "yes" : "no")
                        .put("DATA", copy.data().toString())
                        .put("SHUTDOWN", copy.crashed() == null ? NONE : copy.crashed() ? "crashed" : "clean")
                        .put("STAMP", Objects.toString(copy.stamp(), NONE))
                        .put("CHOICE", copy.host().equals(volume.best()) ? "best" : NONE)));
        lines.add("");
        volume.copies().forEach(copy -> lines.add(choice(copy)));
        volume.notes().forEach(note -> lines.add("Note: " + note));
        return String.join("\n", lines);
    }

    private static String choice(VolumeCopies.Copy copy) {
        if (copy.obstacle() != null) {
            return copy.obstacle() + ".";
        }
        return "Choosing %s %s%s."
                .formatted(
                        copy.host(),
                        copy.needsForce() ? "needs --force, and " : "",
                        copy.loss() == null ? "loses nothing" : "may lose " + copy.loss());
    }

    /// Returns one line that describes the work on a volume.
    public static String progress(VolumeStatus volume) {
        boolean isCopying = volume.members().stream().anyMatch(replica -> replica.totalBytes() > 0);
        return "%s: %s%s"
                .formatted(
                        volume.name(),
                        replicas(volume),
                        isCopying || volume.notes().isEmpty() ? "" : "; " + String.join("; ", volume.notes()));
    }

    /// Returns a share as a whole percentage.
    static String percent(long done, long total) {
        return (long) ((double) PERCENT * done / Math.max(1, total)) + " %";
    }

    private static String replicas(VolumeStatus volume) {
        return volume.members().stream().map(StatusText::replica).collect(Collectors.joining(", "));
    }

    private static String replica(VolumeStatus.Replica replica) {
        List<String> facts = new ArrayList<>();
        if (!replica.state().equals("in-sync")) {
            facts.add(replica.state()
                    + (replica.totalBytes() > 0 ? " " + percent(replica.copiedBytes(), replica.totalBytes()) : ""));
        }
        if (replica.leaving()) {
            facts.add("leaving");
        }
        return replica.host() + (facts.isEmpty() ? "" : " (" + String.join(", ", facts) + ")");
    }

    static <T> String table(List<T> items, Function<T, ObjectNode> row) {
        return AnswerTable.table(Json.array().addAll(items.stream().map(row).toList()));
    }
}
