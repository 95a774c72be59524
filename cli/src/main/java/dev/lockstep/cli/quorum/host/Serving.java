package dev.lockstep.cli.quorum.host;

import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.colo.volume.PrimaryVolume;
import dev.lockstep.colo.volume.VolumeAuthority;
import dev.lockstep.colo.volume.VolumeDisk;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Routes the clients of all hosts to an open quorum, and records which of them may write.
///
/// One thread at a time calls [#route] and [#unroute]. The other methods are thread-safe.
final class Serving implements VolumeAuthority {
    final OpenQuorum quorum;

    /// The layout at the open. Its term is the one in which this host may serve.
    final Layout opened;

    private final LayoutStore store;
    private final HostLinks links;
    private final HostVolume volume;
    private volatile @Nullable PrimaryVolume primary;

    /// Whether the route has ended because other hosts are missing.
    private volatile boolean isSuspended;

    /// The size that the clients have been offered, in bytes.
    private long size;

    Serving(OpenQuorum quorum, Layout opened, LayoutStore store, HostLinks links, HostVolume volume) {
        this.quorum = quorum;
        this.opened = opened;
        this.store = store;
        this.links = links;
        this.volume = volume;
    }

    @Nullable
    PrimaryVolume primary() {
        return primary;
    }

    boolean isDeposed() {
        return !store.get().hasTermOf(opened);
    }

    /// Begins to serve the clients, resumes that, or lets them follow a resize.
    ///
    /// @param server has the exports for the clients of other hosts
    void route(String name, NbdServer server) throws InterruptedException {
        if (isSuspended ? mustWait() : primary != null && size == quorum.disk.size()) {
            return;
        }
        isSuspended = false;
        unroute();
        size = quorum.disk.size();
        VolumeDisk disk = new VolumeDisk(name, quorum.disk);
        PrimaryVolume next = new PrimaryVolume(name, List.of(disk), this, server);
        volume.forwarder().setEnabled(false);
        volume.volume().offer(List.of(disk.describe()));
        volume.volume().useRoute(next, history(), owner(), System.nanoTime());
        quorum.list(volume.exports().getFirst());
        primary = next;
    }

    /// Makes new requests wait for the next route, and returns when no write is in flight.
    void unroute() throws InterruptedException {
        PrimaryVolume ended = primary;
        if (ended != null) {
            primary = null;
            ended.close();
            volume.volume().endRoute(ended);
            ended.awaitFenced();
        }
    }

    private boolean mustWait() {
        return isDeposed() || quorum.lacksHosts(store.get().members());
    }

    /// Ends the route if a request has failed for want of other hosts, so that it waits for them or for a successor.
    @Override
    public void awaitHandled() {
        PrimaryVolume failed = primary;
        if (failed != null && mustWait()) {
            failed.close();
            volume.volume().endRoute(failed);
            isSuspended = true;
        }
    }

    private Identity history() {
        return opened.service().history();
    }

    @Override
    public View view() {
        return new View(history(), owner(), !isDeposed());
    }

    @Override
    public Nonce generation() {
        return history().generation();
    }

    @Override
    public Optional<Ownership> owner() {
        return store.get().service().owner();
    }

    /// The hosts store a new owner before its first write, so that a successor knows it.
    @Override
    public Optional<String> acquire(Nonce group, long heldTerm) throws InterruptedException {
        if (owner().filter(it -> it.group().equals(group)).isPresent() && !isDeposed()) {
            return Optional.empty();
        }
        Ownership next =
                Ownership.grant(owner(), group, heldTerm, opened.term()).orElse(null);
        if (next == null) {
            return Optional.of("another host has written since");
        }
        try {
            Layout _ = store.changeInTerm(opened, it -> it.with(it.service().ownedBy(next)));
        } catch (IOException e) {
            return Optional.of(String.valueOf(e.getMessage()));
        }
        links.publish();
        return Optional.empty();
    }
}
