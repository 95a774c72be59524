package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.AllSettings;
import dev.lockstep.cluster.ClusterCalls.Recovery;
import dev.lockstep.cluster.ClusterCalls.Settings;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.RebalanceSettings;
import dev.lockstep.cluster.catalog.RebuildSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostCalls.CatalogCopy;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.control.command.Command;
import dev.lockstep.scrub.ScrubSettings;
import java.io.IOException;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/// The commands that change the cluster's settings in the catalog, and recover the catalog from the pools.
record CatalogCommands(LocalHost host) {
    List<Command<?>> commands() {
        return List.of(
                ClusterCalls.SET.serve(this::set),
                ClusterCalls.RECOVER.serve(it -> recover(it.force())),
                host.confirmation().command());
    }

    private AllSettings set(Settings request) throws IOException, InterruptedException {
        Catalog after = host.store()
                .update(view -> {
                    CatalogEdit edit = new CatalogEdit();
                    ClusterSettings before = view.catalog().settings();
                    if (request.replaceAfter() != null) {
                        edit.put(new ClusterSettings(before.id(), request.replaceAfter(), before.rebuildsPerHost()));
                    }
                    if (request.rebuildRate() != null) {
                        edit.put(RebuildSettings.KEY, new RebuildSettings(request.rebuildRate()));
                    }
                    if (request.rebalance() != null || request.rebalanceAfter() != null) {
                        edit.put(
                                RebalanceSettings.KEY,
                                RebalanceSettings.of(view.catalog())
                                        .with(request.rebalance(), request.rebalanceAfter()));
                    }
                    ScrubSettings scrub = view.catalog().scrubSettings();
                    if (request.scrubInterval() != null || request.scrubRate() != null) {
                        edit.put(
                                Catalog.SCRUB,
                                new ScrubSettings(
                                        Objects.requireNonNullElse(request.scrubInterval(), scrub.intervalSeconds()),
                                        Objects.requireNonNullElse(request.scrubRate(), scrub.bytesPerSecond())));
                    }
                    return edit;
                })
                .catalog();
        return AllSettings.of(after);
    }

    private Recovery recover(boolean force) throws IOException, InterruptedException {
        try {
            List<Catalog> copies = catalogs(host.store().refresh().catalog(), force);
            Catalog newest = copies.stream().reduce(Catalog::merge).orElseThrow();
            // Another host may have seen a change before this one.
            ClusterView view = host.store().refresh();
            Catalog stored = host.store().stored();
            if (!stored.mayPrecede(newest)) {
                throw new IOException(
                        "etcd holds another cluster (%s); check its address".formatted(stored.clusterId()));
            }
            boolean lost = !copies.stream().allMatch(stored::follows);
            List<String> ahead = view.online().entrySet().stream()
                    .filter(it -> it.getValue().newerCatalog() > stored.version())
                    .map(Map.Entry::getKey)
                    .toList();
            if (lost) {
                host.store()
                        .restore(newest.with(KeyRecord.discardDiverged(
                                view.catalog(), stored, newest, host.config().currentCredential())));
            } else if (!ahead.isEmpty()) {
                throw new IOException("this host cannot read the newer catalog of %s; run the command there"
                        .formatted(String.join(", ", ahead)));
            }
            host.confirmation().waive();
            return new Recovery(
                    lost, newest.presentHosts().size(), newest.volumes().size());
        } catch (IOException e) {
            throw new IOException("cannot recover the catalog: " + e.getMessage(), e);
        }
    }

    /// Returns the catalogs of all hosts, the newest first. A newer one may name further hosts, which are asked in
    /// turn.
    private List<Catalog> catalogs(Catalog known, boolean force) throws IOException {
        if (known.version() == 0) {
            throw new IOException("the pool of this host has none; run the command on another host");
        }
        Map<String, CatalogCopy> copies = host.peers().gather(known.presentHosts(), HostCalls.CATALOG, Call.NOTHING);
        List<Catalog> catalogs = Stream.concat(
                        Stream.of(known), copies.values().stream().map(copy -> Catalog.of(copy.entries())))
                .filter(it -> it.mayPrecede(known))
                .sorted(Comparator.comparing((Catalog it) -> it.clusterId().equals(known.clusterId()))
                        .thenComparingLong(Catalog::version)
                        .reversed())
                .toList();
        if (catalogs.getFirst().version() > known.version()) {
            return catalogs(catalogs.getFirst(), force);
        }
        List<String> silent = known.presentNames(
                name -> !copies.containsKey(name) || copies.get(name).poolUnread());
        if (!silent.isEmpty() && !force) {
            throw new IOException(
                    "there is no pool on or no response from %s, whose catalog may be newer; mount the pool and start the service there, or pass --force"
                            .formatted(String.join(", ", silent)));
        }
        return catalogs;
    }
}
