package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.colo.volume.FailureHold;
import java.io.IOException;
import java.util.Optional;
import java.util.Set;

/// The [VolumeFence] over this host's replicas and exports.
public record LocalFence(String self, Nodes nodes, CatalogStore store, VolumeClient client) implements VolumeFence {
    @Override
    public Optional<Set<String>> writers(String volume) {
        return replica(volume)
                .flatMap(MemberNode::membership)
                .filter(record -> record.primary().equals(self))
                .map(Membership::writers);
    }

    private Optional<MemberNode> replica(String volume) {
        return Optional.ofNullable(store.view().catalog().volumes().get(volume))
                .flatMap(it -> nodes.replica(it.selector()));
    }

    @Override
    public void setWriters(String volume, Set<String> hosts) throws IOException, InterruptedException {
        ClusterView view = store.view();
        long stored = Optional.ofNullable(view.catalog().volumes().get(volume))
                .flatMap(view::membership)
                .map(Membership::version)
                .orElse(Long.MAX_VALUE);
        // A primary that has been replaced unawares would report success if its own copy had these writers.
        MemberNode node = replica(volume)
                .filter(it ->
                        it.membership().filter(own -> own.version() >= stored).isPresent())
                .orElseThrow(() -> new IOException("this host does not have its newest membership record"));
        node.setWriters(hosts);
    }

    @Override
    public void setSupervised(String volume, boolean supervised) {
        nodes.served(volume).ifPresent(it -> it.setSupervised(supervised));
    }

    @Override
    public Optional<FailureHold> failureHold(String volume) {
        return nodes.served(volume).map(it -> it.failureHold());
    }

    @Override
    public boolean hasLostWrites(String volume) {
        return nodes.served(volume).filter(it -> it.hasLostWrites()).isPresent();
    }

    private Optional<Identity> identity(String volume) {
        return nodes.served(volume).map(it -> it.history());
    }

    @Override
    public Optional<String> history(String volume) {
        return identity(volume).map(it -> it.generation().toString());
    }

    @Override
    public boolean mayLackWrites(String volume, String history) {
        return generation(history)
                .map(it ->
                        identity(volume).filter(now -> now.mayLackWritesOf(it)).isPresent())
                .orElse(true);
    }

    @Override
    public void requireHistory(String volume, String history) {
        nodes.served(volume)
                .ifPresent(it -> it.requireGeneration(generation(history).orElse(null)));
    }

    private static Optional<Nonce> generation(String history) {
        try {
            return history.isEmpty() ? Optional.empty() : Optional.of(Nonce.parse(history));
        } catch (IllegalArgumentException _) {
            return Optional.empty();
        }
    }

    @Override
    public boolean serves(String volume, long minBytes) {
        return nodes.serves(volume, minBytes);
    }

    @Override
    public void disconnectOutdated(String volume) {
        nodes.served(volume).ifPresent(it -> it.disconnectOutdated());
    }

    @Override
    public int clients(String volume) throws IOException, InterruptedException {
        return client.volume(volume).clients();
    }
}
