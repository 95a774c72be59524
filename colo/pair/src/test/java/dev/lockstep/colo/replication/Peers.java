package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;

/// Builds a [PairDevice] and changes its peers, as the state machine would.
public final class Peers {
    private static final AtomicLong SESSIONS = new AtomicLong();

    private Peers() {}

    /// Returns a device without a write-intent bitmap.
    public static PairDevice device(BlockDevice local, PairListener listener) {
        Gate gate = new Gate(local);
        return new PairDevice(
                new LocalDisk(gate, gate, new OutOfSyncTracker(local.size(), null), Optional.empty(), Optional::empty),
                listener);
    }

    /// Attaches a disk in a new session, as a peer that is neither in sync nor required.
    public static AttachedPeer attach(PairDevice device, BlockDevice disk) {
        AttachedPeer peer =
                new AttachedPeer(new Nonce(0, SESSIONS.incrementAndGet()), disk.description(), new Gate(disk));
        device.attach(peer);
        return peer;
    }

    /// Attaches a disk as a peer that is in sync, and requires all attached peers.
    static AttachedPeer attachInSync(PairDevice device, BlockDevice disk) {
        AttachedPeer peer = attach(device, disk);
        device.setInSync(peer, true);
        require(device, device.peers().toArray(AttachedPeer[]::new));
        return peer;
    }

    /// Acknowledges requests once these peers have completed them.
    public static void require(PairDevice device, AttachedPeer... peers) {
        device.permit(new Acknowledgement(
                false, Arrays.stream(peers).map(peer -> peer.session).collect(Collectors.toSet())));
    }

    static void detachAll(PairDevice device) {
        device.peers().forEach(device::detach);
    }
}
