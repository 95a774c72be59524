package dev.lockstep.cluster.host;

import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.pool.DirectoryPool;
import java.io.IOException;
import java.util.Optional;

/// Prepares a host for its first start, and decides whether a host may join.
///
/// @hidden
public final class ClusterSetup {
    private ClusterSetup() {}

    /// Creates the host's pool. The service never does, so that an unmounted pool does not pass for an empty one.
    public static void prepare(HostConfig config) throws IOException {
        HostRecord _ = config.toRecord();
        new DirectoryPool(config.pool(), config.name()).initialize();
    }

    /// Checks whether a host could join, without changing anything.
    ///
    /// @return the cluster's ID; empty if etcd holds no cluster
    /// @throws IOException if etcd is unavailable, the cluster has another key, or the name or an address is taken
    public static Optional<String> check(HostConfig config) throws IOException, InterruptedException {
        HostRecord _ = config.toRecord();
        try (CatalogStore store = new CatalogStore(CatalogStore.connect(config.etcd()), config.name())) {
            Catalog catalog = store.refresh().catalog();
            if (catalog.version() == 0) {
                return Optional.empty();
            }
            boolean hasReplicas = new DirectoryPool(config.pool(), config.name()).hasReplicas();
            HostRecord _ = admit(catalog, config, true, hasReplicas);
            return Optional.of(catalog.clusterId());
        }
    }

    /// Returns the record that a host should have in a catalog.
    ///
    /// @param joining whether the host has yet to join with its present pool
    /// @throws IOException if it may not take part
    static HostRecord admit(Catalog catalog, HostConfig config, boolean joining, boolean hasReplicas)
            throws IOException {
        HostRecord wanted = config.toRecord();
        HostRecord known = catalog.hosts().get(wanted.name());
        if (joining && !hasKeyOf(catalog, config)) {
            throw refusal(
                    wanted,
                    "its key is not that of the cluster in etcd; run `lockstep cluster invite` on a host of that cluster");
        }
        for (HostRecord other : catalog.hosts().values()) {
            boolean sharesAddress =
                    other.listen().equals(wanted.listen()) || other.monitor().equals(wanted.monitor());
            if (sharesAddress
                    && other.mode() != HostRecord.Mode.REMOVED
                    && !other.name().equals(wanted.name())) {
                throw refusal(
                        wanted,
                        "the host %s has the same address; choose another, or remove that host"
                                .formatted(other.name()));
            }
        }
        if (known == null) {
            Optional<String> unreadable = Names.hostObstacle(catalog, wanted.name());
            if (unreadable.isPresent()) {
                throw refusal(wanted, unreadable.get());
            }
            return wanted;
        }
        if (known.mode() == HostRecord.Mode.REMOVED) {
            if (!joining || hasReplicas) {
                throw refusal(
                        wanted,
                        "it has been removed; to add it again, empty the pool %s, and run the `cluster join` command that `lockstep cluster invite` prints on another host"
                                .formatted(config.pool()));
            }
            return wanted;
        }
        if (!known.listen().equals(wanted.listen()) || !known.monitor().equals(wanted.monitor())) {
            throw refusal(
                    wanted,
                    "that name belongs to the host at %s; choose another name, or remove that host first"
                            .formatted(known.listen()));
        }
        return wanted.withMode(known.mode());
    }

    /// The cluster's ID is derived from its first key.
    private static boolean hasKeyOf(Catalog catalog, HostConfig config) throws IOException {
        Optional<KeyRecord> rotation = KeyRecord.of(catalog);
        return rotation.isPresent()
                ? rotation.get().admits(config.currentCredential())
                : catalog.clusterId().equals(config.toSettings().id());
    }

    private static IOException refusal(HostRecord host, String reason) {
        return new IOException("the host %s cannot join the cluster: %s".formatted(host.name(), reason));
    }
}
