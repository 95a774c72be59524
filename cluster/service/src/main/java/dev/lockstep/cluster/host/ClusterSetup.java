package dev.lockstep.cluster.host;

import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogFault;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/// Prepares a host for its first start, and decides whether a host may join.
public final class ClusterSetup {
    private ClusterSetup() {}

    /// Creates the host's pool. The service never does, so that an unmounted pool does not pass for an empty one.
    public static void prepare(HostConfig config) throws IOException {
        HostRecord _ = config.toRecord();
        new DirectoryPool(config.pool(), config.name()).initialize();
    }

    /// Prepares a host that may have had drives before. If it has drive records and stays in its cluster, or an added
    /// drive has replicas, nothing changes: only `drive add` accepts an empty directory.
    ///
    /// @param isMember whether the host has been set up before, and is not known to have been removed
    public static void prepare(HostConfig config, Storage storage, boolean isMember)
            throws IOException, InterruptedException {
        List<DriveRecord> listed = storage.load().drives();
        if (isMember && !listed.isEmpty()) {
            return;
        }
        for (DriveRecord drive : listed) {
            if (!drive.id().equals(DriveRecord.FIRST)
                    && hasReplicas(storage.pools().apply(Path.of(drive.path()), drive.id()))) {
                return;
            }
        }
        prepare(config);
        DirectoryPool first = new DirectoryPool(config.pool(), config.name());
        String found = first.identify().drive();
        if (!found.equals(DriveRecord.FIRST)
                && !first.hasReplicas()
                && listed.stream().noneMatch(it -> it.id().equals(found))) {
            // It was added to a host that has since been removed.
            first.format();
        }
        // The drives of an earlier cluster would bring its catalog back. This cluster's catalog names its own.
        Files.deleteIfExists(storage.list());
    }

    private static boolean hasReplicas(Pool drive) throws InterruptedException {
        try {
            return !Task.onDisk(drive::list).await(Call.TIMEOUT, HostPool.HUNG).isEmpty();
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns the newest catalog on the host's drives, without its service; an empty one if none can be read.
    public static Catalog savedCatalog(HostConfig config, Storage storage) throws IOException, InterruptedException {
        Map<String, Path> drives = new TreeMap<>();
        storage.load().drives().forEach(it -> drives.put(it.id(), Path.of(it.path())));
        drives.put(DriveRecord.FIRST, config.pool());
        Catalog newest = Catalog.EMPTY;
        for (Map.Entry<String, Path> drive : drives.entrySet()) {
            try {
                Pool pool = storage.pools().apply(drive.getValue(), drive.getKey());
                Catalog saved = Task.onDisk(pool::loadCatalog).await(Call.TIMEOUT, "the drive hangs");
                newest = saved.version() > newest.version() ? saved : newest;
            } catch (IOException _) {
                // Every drive has a copy.
            }
        }
        return newest;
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
            HostRecord _ = admit(catalog, config, true, hasReplicas, false);
            return Optional.of(catalog.clusterId());
        }
    }

    /// Returns the record that a host should have in a catalog.
    ///
    /// @param joining whether the host has yet to join with its present pool
    /// @param mayRenumber whether a record with a former address of the host may be replaced
    /// @throws IOException if it may not take part
    static HostRecord admit(
            Catalog catalog, HostConfig config, boolean joining, boolean hasReplicas, boolean mayRenumber)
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
            return wanted;
        }
        if (known.mode() == HostRecord.Mode.REMOVED) {
            if (!joining || hasReplicas) {
                throw refusal(
                        wanted,
                        "it has been removed; to add it again, empty the pool %s and any further drives, and run the `cluster join` command that `lockstep cluster invite` prints on another host"
                                .formatted(config.pool()));
            }
            return wanted;
        }
        if (config.formerAddresses().contains(Address.parse(known.listen()))
                && !known.toMember().equals(wanted.toMember())) {
            if (!mayRenumber) {
                throw new CatalogFault(
                        Advice.WAIT.note("this host takes its new address when the lease of the service at %s has ended"
                                .formatted(known.listen())));
            }
        } else if (!known.toMember().equals(wanted.toMember())) {
            if (!joining) {
                Advice change =
                        Advice.to(Action.SET_ADDRESS).onHost(wanted.name()).onItem(wanted.listen());
                throw new CatalogFault(
                        change.note("the cluster has the host %s at %s; if its address has changed, run %s on it"
                                .formatted(wanted.name(), known.listen(), change.command())));
            }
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
