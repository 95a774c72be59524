package dev.lockstep.cli.cluster;

import dev.lockstep.block.Units;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.Timestamps;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.DriveStatus;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.qmp.Json;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.node.ObjectNode;

/// Formats the status of a cluster for a terminal.
public final class StatusText {
    private static final String NONE = "-";
    private static final int ROWS_MAX = 20;

    private StatusText() {}

    /// Returns the totals, the hosts, the guests, and the volumes that are not settled. The problems come last, where
    /// a terminal keeps them in view.
    static String of(ClusterStatus cluster) {
        List<VolumeStatus> unsettled = cluster.volumes().stream()
                .filter(volume -> !volume.settled())
                .sorted(Comparator.comparing(VolumeStatus::health).reversed())
                .toList();
        List<GuestStatus> guests = cluster.guests().stream()
                .sorted(Comparator.comparing(guest -> guest.notes().isEmpty()))
                .toList();
        // The table of the hosts describes single drives without a class.
        boolean hasDrives = cluster.hosts().stream().anyMatch(it -> it.drives().size() > 1)
                || cluster.drives().stream().anyMatch(it -> !it.driveClass().isEmpty());
        List<DriveStatus> drives = cluster.drives().stream()
                .filter(_ -> hasDrives)
                .sorted(Comparator.comparing(it -> it.fault() == null))
                .toList();
        return Stream.of(
                        totals(cluster),
                        hosts(cluster.hosts()),
                        absences(cluster.hosts()),
                        first(drives, StatusText::drives, "cluster drive"),
                        first(guests, StatusText::guests, "guest"),
                        first(unsettled, StatusText::volumes, "volume"),
                        problems(cluster))
                .filter(part -> !part.isEmpty())
                .collect(Collectors.joining("\n\n"));
    }

    /// Returns a table of the first items, and counts the rest.
    private static <T> String first(List<T> items, Function<List<T>, String> table, String noun) {
        return items.size() <= ROWS_MAX
                ? table.apply(items)
                : "%s\n(%d more; `lockstep %s list` lists all)"
                        .formatted(table.apply(items.subList(0, ROWS_MAX)), items.size() - ROWS_MAX, noun);
    }

    /// Returns a few lines that sum up a cluster.
    public static String totals(ClusterStatus cluster) {
        long healthy = cluster.volumes().stream()
                .filter(volume -> volume.health() == VolumeStatus.Health.HEALTHY)
                .count();
        // A catalog that has been read lists at least the host that answers.
        if (cluster.hosts().isEmpty()) {
            return "The cluster's state is unknown until a majority of etcd is available.";
        }
        List<String> lines = new ArrayList<>();
        lines.add("%d of %d hosts online, %d of %d volumes healthy; a lost replica is rebuilt after %d s%s"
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
        if (!cluster.guests().isEmpty()) {
            long running =
                    cluster.guests().stream().filter(GuestStatus::isRunning).count();
            lines.add("%d of %d guests running"
                    .formatted(running, cluster.guests().size()));
        }
        Optional.ofNullable(cluster.etcd()).ifPresent(it -> lines.add("etcd: " + it.summary()));
        List<String> repairs = cluster.hosts().stream()
                .filter(it -> it.repairedBlocks() > 0)
                .map(it -> it.repairedBlocks() + " on " + it.name())
                .toList();
        if (!repairs.isEmpty()) {
            lines.add("Repaired blocks: " + String.join(", ", repairs));
        }
        if (!cluster.io().equals(IoRates.IDLE)) {
            lines.add("I/O: " + io(cluster.io()));
        }
        return String.join("\n", lines);
    }

    private static String io(IoRates io) {
        String format = "%d IOPS, %s/s, %.3f ms";
        return "read %s; write %s"
                .formatted(
                        format.formatted(
                                Math.round(io.readIops()),
                                Sizes.human((long) io.readBytesPerSecond()),
                                io.readLatencyMs()),
                        format.formatted(
                                Math.round(io.writeIops()),
                                Sizes.human((long) io.writeBytesPerSecond()),
                                io.writeLatencyMs()));
    }

    private static String problems(ClusterStatus cluster) {
        List<String> lines = new ArrayList<>();
        lines.add(cluster.needsAttention() ? "Needs attention:" : "Nothing needs attention.");
        for (Problem problem : cluster.problems()) {
            lines.add("- %s: %s".formatted(problem.severity(), problem.message()));
            for (Problem.Effect effect : problem.effects()) {
                List<String> names = effect.volumes().isEmpty() ? effect.guests() : effect.volumes();
                String listed = names.size() > 1 ? " (%s)".formatted(Problem.list(names)) : "";
                if (effect.summary().equals(problem.message())) {
                    lines.add(lines.removeLast() + listed);
                } else {
                    lines.add("  - " + effect.summary() + listed);
                }
                effect.details().forEach(detail -> lines.add("      " + detail));
            }
        }
        return String.join("\n", lines);
    }

    private static String hosts(List<ClusterStatus.HostStatus> hosts) {
        return table(
                hosts,
                host -> Json.object()
                        .put("HOST", host.name())
                        .put("STATE", state(host))
                        .put("ZONE", host.zone().isEmpty() ? NONE : host.zone())
                        .put("CAPACITY", host.capacityBytes() == 0 ? NONE : Sizes.human(host.capacityBytes()))
                        .put("FREE", host.online() ? Sizes.human(host.freeBytes()) : NONE)
                        .put("PROVISIONED", Sizes.human(host.provisionedBytes()))
                        .put("REPLICAS", host.replicas())
                        .put("PRIMARIES", host.primaries())
                        .put("VERSION", version(host)));
    }

    /// Returns a table with one row for each drive; empty if there are none.
    static String drives(List<DriveStatus> drives) {
        return table(
                drives,
                drive -> Json.object()
                        .put("DRIVE", drive.path())
                        .put("HOST", drive.host())
                        .put("CLASS", drive.driveClass().isEmpty() ? NONE : drive.driveClass())
                        .put(
                                "STATE",
                                Objects.toString(drive.state(), "unknown") + (drive.removing() ? ", removing" : ""))
                        .put("SIZE", drive.totalBytes() == 0 ? NONE : Sizes.human(drive.totalBytes()))
                        .put("FREE", drive.totalBytes() == 0 ? NONE : Sizes.human(drive.freeBytes()))
                        .put("PROVISIONED", Sizes.human(drive.provisionedBytes()))
                        .put("REPLICAS", drive.replicas())
                        .put("ID", drive.id()));
    }

    /// Returns a line for each host that is down. Replicas that cannot be rebuilt are among the problems.
    private static String absences(List<ClusterStatus.HostStatus> hosts) {
        return hosts.stream()
                .flatMap(host -> Stream.ofNullable(host.absence()).map(it -> absence(host.name(), it)))
                .collect(Collectors.joining("\n"));
    }

    private static String absence(String host, ClusterStatus.Absence absence) {
        String downtime = "Host %s has been down for %s%s."
                .formatted(
                        host,
                        absence.exact() ? "" : "at least ",
                        Timestamps.age(Duration.ofSeconds(absence.seconds())));
        Long seconds = absence.rebuildInSeconds();
        if (seconds == null) {
            return downtime;
        }
        int replicas = absence.rebuildableReplicas();
        return "%s The rebuild of %s %s."
                .formatted(
                        downtime,
                        replicas == 1 ? "1 replica" : replicas + " replicas",
                        seconds == 0 ? "is queued" : "begins in " + Timestamps.age(Duration.ofSeconds(seconds)));
    }

    private static String version(ClusterStatus.HostStatus host) {
        return "%s (format %d)".formatted(host.version() == null ? "older" : host.version(), host.format());
    }

    private static String state(ClusterStatus.HostStatus host) {
        return (host.online() ? "online" : "offline")
                + (host.witness() ? ", witness" : "")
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
        List<String> unused = volumes.stream().allMatch(it -> it.holder() == null) ? List.of("HOLDER") : List.of();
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
                        .put("HOLDER", Objects.requireNonNullElse(volume.holder(), NONE))
                        .put("REPLICAS", volume.describeReplicas())
                        .remove(unused));
    }

    /// Returns the details of one volume.
    static String of(VolumeStatus volume) {
        List<String> lines = new ArrayList<>(List.of(volumes(List.of(volume)), "", "URI: " + volume.export()));
        Optional.ofNullable(volume.driveClass()).ifPresent(it -> lines.add("Drive class: " + it));
        volume.members().stream()
                .filter(it -> it.drive() != null)
                .forEach(it -> lines.add("Drive on %s: %s".formatted(it.host(), it.drive())));
        Optional.ofNullable(volume.claimOwner()).ifPresent(it -> lines.add("Claimed by: " + it));
        Optional.ofNullable(volume.sha256()).ifPresent(it -> lines.add("Read-only, with the SHA-256 " + it));
        Optional.ofNullable(volume.keyId()).ifPresent(it -> lines.add("Encrypted, with the key ID " + it));
        lines.add("Last scrub: " + scrub(volume.scrub(), volume.storedBytes()));
        Optional.ofNullable(volume.integrity())
                .filter(it -> it.uncheckedBytes() > 0)
                .ifPresent(it -> lines.add("Checksums: %s computed"
                        .formatted(Units.percent(volume.storedBytes() - it.uncheckedBytes(), volume.storedBytes()))));
        Optional.of(volume.limits())
                .map(StatusText::limits)
                .filter(it -> !it.isEmpty())
                .ifPresent(it -> lines.add("Limits: " + it));
        if (!volume.io().equals(IoRates.IDLE)) {
            lines.add("I/O: " + io(volume.io()));
        }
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
        facts.add(
                scrub.ageSeconds() == null ? "never" : Timestamps.age(Duration.ofSeconds(scrub.ageSeconds())) + " ago");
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
            facts.add("the next one has reached " + Units.percent(scrub.progressBytes(), sizeBytes));
        }
        return String.join("; ", facts);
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

    static <T> String table(List<T> items, Function<T, ObjectNode> row) {
        return AnswerTable.table(Json.array().addAll(items.stream().map(row).toList()));
    }
}
