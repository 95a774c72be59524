package dev.lockstep.cluster.service;

import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.claim.MountServerLink;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.colo.node.Nodes;
import java.io.IOException;

/// Everything outside its process that a host's service uses. A simulation supplies its own.
///
/// @param etcd the service closes it
/// @param nodes the service closes them
/// @param processors the number of processors that the service may use
public record Environment(
        Storage storage,
        EtcdClient etcd,
        Nodes nodes,
        Network network,
        Libvirt libvirt,
        MountServerLink mounts,
        int processors) {
    /// Returns the environment of a real host, whose nodes listen already.
    public static Environment open(HostConfig config, Libvirt libvirt) throws IOException {
        EtcdClient etcd = CatalogStore.connect(config.etcd());
        try {
            Nodes nodes = NodeHost.start(new NodeHost.Options(
                    config.name(),
                    config.export(),
                    config.listen(),
                    config.monitor(),
                    config.tls(),
                    config.insecure(),
                    config.etcd()));
            return new Environment(
                    Storage.of(config.name(), SystemServices.driveList(config)),
                    etcd,
                    nodes,
                    Network.of(config.tls()),
                    libvirt,
                    MountServerLink.of(config.export(), Network.of(PairTls.NONE)),
                    Runtime.getRuntime().availableProcessors());
        } catch (IOException | RuntimeException e) {
            etcd.close();
            throw e;
        }
    }
}
