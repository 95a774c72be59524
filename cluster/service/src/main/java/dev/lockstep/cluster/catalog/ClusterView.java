package dev.lockstep.cluster.catalog;

import dev.lockstep.cluster.advice.Note;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.scrub.ScrubRecord;
import java.io.IOException;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// What a host knows of the cluster at one time. Immutable.
///
/// @param catalog the newest catalog that the host has seen, which etcd may have lost
/// @param online the hosts that hold a lease
/// @param memberships the membership records in etcd, by ID
/// @param scrubs the scrub records in etcd, by the ID of the membership record
/// @param faultNote why the view may be out of date, so that nothing may be changed; null if it is current
public record ClusterView(
        Catalog catalog,
        Map<String, Presence> online,
        Map<String, Membership> memberships,
        Map<String, ScrubRecord> scrubs,
        @Nullable Note faultNote) {
    /// Whether etcd is available and has the newest catalog.
    public boolean isCurrent() {
        return faultNote == null;
    }

    /// Returns the text of [#faultNote]; null if the view is current.
    public @Nullable String fault() {
        return faultNote == null ? null : faultNote.text();
    }

    /// Returns the membership record of a volume, if etcd has one.
    public Optional<Membership> membership(VolumeRecord volume) {
        return Optional.ofNullable(volume.membershipId()).map(memberships::get);
    }

    /// Returns the scrub record of a volume.
    public ScrubRecord scrub(VolumeRecord volume) {
        return Optional.ofNullable(volume.membershipId())
                .map(scrubs::get)
                .or(() -> catalog.record(differenceKey(volume), ScrubRecord.class))
                .orElse(ScrubRecord.NONE);
    }

    /// Returns the catalog key that has a copy of a volume's scrub record while its replicas differ.
    public static String differenceKey(VolumeRecord volume) {
        return "differences/" + volume.id();
    }

    /// Returns in how many bytes the replicas of a volume are known to differ; 0 once it has been reduced to one.
    public long differingBytes(VolumeRecord volume) {
        return hasOneCopy(volume) ? 0 : scrub(volume).differingBytes();
    }

    /// Whether a volume has one member, apart from those that are receiving their first copy.
    public boolean hasOneCopy(VolumeRecord volume) {
        return membership(volume)
                .filter(it -> it.members().size() - it.newcomers().size() == 1)
                .isPresent();
    }

    /// Returns the mode of a host; an unknown one counts as removed.
    public HostRecord.Mode mode(String host) {
        HostRecord known = catalog.hosts().get(host);
        return known == null ? HostRecord.Mode.REMOVED : known.mode();
    }

    /// Whether a host's replicas move away, because it is evacuated or has become a witness.
    public boolean isVacated(String host) {
        return mode(host) == HostRecord.Mode.EVACUATED || catalog.isWitness(host);
    }

    public boolean isRemoved(String host) {
        return mode(host) == HostRecord.Mode.REMOVED;
    }

    /// Whether a host holds a lease.
    public boolean isOnline(String host) {
        return online.containsKey(host);
    }

    /// Whether a host is a member of a volume, or is to become one.
    public boolean needs(String host, VolumeRecord volume) {
        return volume.hosts().contains(host)
                || membership(volume).map(it -> it.member(host).isPresent()).orElse(volume.involves(host));
    }

    /// Whether a host is online, and reports no fault of its pool or of its replica of a volume.
    public boolean isWorking(String host, VolumeRecord volume) {
        Presence presence = online.get(host);
        return presence != null
                && presence.poolFault() == null
                && !hasDriveFault(host, volume)
                && !presence.failedVolumes().contains(volume.id());
    }

    /// Whether every member of a volume's in-sync set [#isWorking].
    public boolean hasWorkingInSyncSet(VolumeRecord volume) {
        return membership(volume).stream().flatMap(it -> it.inSync().stream()).allMatch(it -> isWorking(it, volume));
    }

    /// Returns what the host of a drive publishes about it.
    public Optional<DriveReport> driveReport(DriveRecord drive) {
        return Optional.ofNullable(online.get(drive.host()))
                .map(it -> it.drives().get(drive.id()));
    }

    /// Whether a host publishes a fault of the drive that has its replica of a volume.
    public boolean hasDriveFault(String host, VolumeRecord volume) {
        // Placement asks this for every host and volume, and the catalog is slower than the presence.
        Presence presence = online.get(host);
        if (presence == null
                || !volume.involves(host)
                || presence.drives().values().stream().allMatch(it -> it.state().isUsable())) {
            return false;
        }
        return ReplicaDrive.of(catalog, host, volume)
                .flatMap(this::driveReport)
                .filter(it -> !it.state().isUsable())
                .isPresent();
    }

    /// Returns the host that plans: the first by name of those that hold a lease.
    public Optional<String> planner() {
        return online.keySet().stream().filter(host -> !isRemoved(host)).min(Comparator.naturalOrder());
    }

    /// Returns the volume that a command names.
    public VolumeRecord volume(String name) throws IOException {
        VolumeRecord volume = catalog.volumes().get(name);
        if (volume == null) {
            throw new IOException("there is no volume %s; see `lockstep volume list`".formatted(Names.quote(name)));
        }
        return volume;
    }

    /// Returns the host that a command names, unless it has been removed.
    public HostRecord host(String name) throws IOException {
        HostRecord found = catalog.hosts().get(name);
        if (found == null || found.mode() == HostRecord.Mode.REMOVED) {
            throw new IOException("there is no host %s; see `lockstep cluster status`".formatted(Names.quote(name)));
        }
        return found;
    }
}
