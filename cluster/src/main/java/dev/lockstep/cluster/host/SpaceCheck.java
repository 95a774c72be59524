package dev.lockstep.cluster.host;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.machine.Membership;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;

/// Decides whether the pools can take an operation's bulk writes, before the first of them. It counts all volumes of
/// the operation, and the [ExpectedWrites] of those under way. Not thread-safe.
///
/// A host that does not report its space passes, and its reserve stops the writes if necessary.
///
/// @hidden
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

    private record Share(String host, VolumeRecord volume, long bytes) {}

    private final LocalHost local;
    private final Map<String, ReplicaSpace.Usage> pools;
    private final List<Share> shares = new ArrayList<>();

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

    /// Whether a host has reported its space.
    public boolean knows(String host) {
        return pools.containsKey(host);
    }

    /// Returns why a host cannot take some data of a volume, beside what has been added.
    public Optional<String> obstacle(String host, VolumeRecord volume, Kind kind, long dataBytes) {
        ReplicaSpace.Usage pool = pools.get(host);
        if (pool == null || pool.room().totalBytes() == 0 || dataBytes <= 0) {
            return Optional.empty();
        }
        // What an earlier attempt has announced for the same volumes no longer counts.
        Map<String, Long> others = new HashMap<>(pool.expectedBytes());
        others.remove(volume.id());
        long needed = kind.spaceBytes(dataBytes);
        for (Share share : shares) {
            if (share.host().equals(host)) {
                others.remove(share.volume().id());
                needed += share.bytes();
            }
        }
        long expected = others.values().stream().mapToLong(it -> it).sum();
        Pool.Space space = pool.room();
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

    /// Counts some data of a volume on a host.
    public void add(String host, VolumeRecord volume, Kind kind, long dataBytes) {
        if (dataBytes > 0 && knows(host)) {
            shares.add(new Share(host, volume, kind.spaceBytes(dataBytes)));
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
