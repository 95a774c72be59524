package dev.lockstep.cluster.host;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Membership;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;

/// Decides whether the pools can take an operation's bulk writes, before the first of them. It counts all volumes of
/// the operation, and the [ExpectedWrites] of those under way. Not thread-safe.
///
/// A host that does not report its space passes, and its reserve stops the writes if necessary.
public final class SpaceCheck {
    /// What an operation writes.
    public enum Kind {
        /// The data of a new replica, for an import, a clone, a rebuild, a move or a restore.
        COPY,
        /// Blocks of a backup that replace those of a volume, which its snapshots keep.
        RESTORE,
        /// Blocks of a snapshot. A revert is the way out of a failed restore, so it may use all that clients may.
        REVERT;

        /// Checksums and bitmaps take up to this fraction of the data.
        private static final int CHECKSUM_FRACTION = 256;

        /// With a journal's headers and indexes, the metadata takes up to this fraction.
        private static final int JOURNAL_FRACTION = 32;

        /// Returns the space that some data takes with its metadata.
        public long spaceBytes(long dataBytes) {
            return dataBytes + dataBytes / (this == COPY ? CHECKSUM_FRACTION : JOURNAL_FRACTION);
        }
    }

    private record Share(String host, String drive, VolumeRecord volume, long bytes) {}

    private final LocalHost local;
    private final Map<String, ReplicaSpace.Usage> pools;
    private final List<Share> shares = new ArrayList<>();
    private String driveClass = "";

    private SpaceCheck(LocalHost local, Map<String, ReplicaSpace.Usage> pools) {
        this.local = local;
        this.pools = pools;
    }

    /// Measures the pools of the chosen hosts.
    public static SpaceCheck of(LocalHost local, Predicate<String> hosts) {
        return new SpaceCheck(
                local, ReplicaSpace.usage(local, local.view().catalog().presentHosts(hosts)));
    }

    /// Rejects a further replica of a volume that would not fit into a host's pool with its snapshots.
    public static SpaceCheck requireReplica(LocalHost local, ClusterView view, VolumeRecord volume, String target)
            throws IOException {
        Optional<String> primary = view.membership(volume).map(Membership::primary);
        if (volume.origin() != null || primary.isEmpty()) {
            return new SpaceCheck(local, Map.of());
        }
        List<HostRecord> both = view.catalog().presentHosts(it -> it.equals(target) || it.equals(primary.get()));
        SpaceCheck check = new SpaceCheck(local, ReplicaSpace.usage(local, both, volume));
        ReplicaSpace.Usage source = check.pools.get(primary.get());
        ReplicaSpace.Usage there = check.pools.get(target);
        if (source != null && there != null) {
            long bytes = source.usedBytes() + source.expectedBytes().getOrDefault(volume.id(), 0L) - there.usedBytes();
            check.require(
                    target,
                    volume,
                    Kind.COPY,
                    bytes,
                    "add space there, or choose another host with `lockstep volume move`");
        }
        return check;
    }

    /// Sets the class of the volumes that the catalog does not have yet.
    public void assumeClass(String next) {
        driveClass = next;
    }

    /// Whether a host has reported its space.
    public boolean knows(String host) {
        return pools.containsKey(host);
    }

    /// Returns why a host cannot take some data of a volume, beside what has been added.
    public Optional<String> obstacle(String host, VolumeRecord volume, Kind kind, long dataBytes) {
        Room drive = room(host, volume).orElse(null);
        if (drive == null || drive.space().totalBytes() == 0 || dataBytes <= 0) {
            return Optional.empty();
        }
        long needed = kind.spaceBytes(dataBytes) + drive.addedBytes();
        long expected = drive.expectedBytes();
        Pool.Space space = drive.space();
        long room = (kind == Kind.REVERT ? space.freeBytes() - space.reserveBytes() : space.copyBytes()) - expected;
        return needed <= room
                ? Optional.empty()
                : Optional.of("it needs %s of space on %s, whose pool has room for %s%s"
                        .formatted(
                                Sizes.human(needed),
                                host,
                                Sizes.human(Math.max(0, room)),
                                expected == 0 ? "" : " after the copies that are under way"));
    }

    /// @param addedBytes what this check has counted on the drive
    /// @param expectedBytes what other operations will write to it
    private record Room(String drive, Pool.Space space, long addedBytes, long expectedBytes) {}

    /// Returns the room on the drive of a host's replica, or for a new one on the emptiest drive of its class.
    private Optional<Room> room(String host, VolumeRecord volume) {
        ReplicaSpace.Usage pool = pools.get(host);
        if (pool == null) {
            return Optional.empty();
        }
        Catalog catalog = local.view().catalog();
        String wanted = catalog.current(volume).isPresent()
                ? VolumeSettings.of(catalog, volume).driveClass()
                : driveClass;
        Optional<DriveRecord> own = ReplicaDrive.of(catalog, host, volume);
        return DriveRecord.of(catalog, host).stream()
                .filter(it -> own.map(it::equals).orElse(it.accepts(wanted))
                        && pool.drives().containsKey(it.id()))
                .map(it -> room(catalog, it, pool, volume))
                .max(Comparator.comparingLong(it -> it.space().copyBytes() - it.addedBytes() - it.expectedBytes()));
    }

    private Room room(Catalog catalog, DriveRecord drive, ReplicaSpace.Usage pool, VolumeRecord volume) {
        Map<String, Long> others = new HashMap<>(pool.expectedBytes());
        others.keySet()
                .removeIf(id -> !ReplicaDrive.byId(catalog, drive.host(), id)
                        .orElse(drive)
                        .equals(drive));
        // What an earlier attempt has announced for the same volumes no longer counts.
        others.remove(volume.id());
        long added = 0;
        for (Share share : shares) {
            if (share.host().equals(drive.host()) && share.drive().equals(drive.id())) {
                others.remove(share.volume().id());
                added += share.bytes();
            }
        }
        return new Room(
                drive.id(),
                Objects.requireNonNull(pool.drives().get(drive.id())),
                added,
                others.values().stream().mapToLong(it -> it).sum());
    }

    /// Counts some data of a volume on a host.
    public void add(String host, VolumeRecord volume, Kind kind, long dataBytes) {
        if (dataBytes > 0) {
            room(host, volume)
                    .ifPresent(it -> shares.add(new Share(host, it.drive(), volume, kind.spaceBytes(dataBytes))));
        }
    }

    /// Counts some data of a volume on a host, or throws its [#obstacle] with a remedy.
    public void require(String host, VolumeRecord volume, Kind kind, long dataBytes, String remedy) throws IOException {
        Optional<String> obstacle = obstacle(host, volume, kind, dataBytes);
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get() + "; " + remedy);
        }
        add(host, volume, kind, dataBytes);
    }

    /// Returns a check that continues from this one without changing it.
    public SpaceCheck copy() {
        SpaceCheck copy = new SpaceCheck(local, pools);
        copy.driveClass = driveClass;
        copy.shares.addAll(shares);
        return copy;
    }

    /// Makes later checks count the data that has been added, on the hosts that respond and support that.
    public void announce() {
        for (Share share : shares) {
            var _ = local.peers()
                    .gather(
                            local.view().catalog().presentHosts(share.host()::equals),
                            ExpectedWrites.EXPECT,
                            new ExpectedWrites.Request(share.volume().selector(), share.bytes()));
        }
    }
}
