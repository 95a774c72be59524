package dev.lockstep.colo.replication;

import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.PairListener;
import java.util.concurrent.ConcurrentLinkedQueue;

/// Records the failures that a [PairDevice] reports.
public final class Recorder implements PairListener {
    final ConcurrentLinkedQueue<Failure> peerFailures = new ConcurrentLinkedQueue<>();
    public final ConcurrentLinkedQueue<Failure> localFailures = new ConcurrentLinkedQueue<>();

    @Override
    public void peerFailed(AttachedPeer peer, Failure failure) {
        peerFailures.add(failure);
    }

    @Override
    public void localFailed(Failure failure) {
        localFailures.add(failure);
    }
}
