package dev.lockstep.colo.primary;

import java.util.concurrent.ConcurrentLinkedQueue;

/// Records the failures that a [PairDevice] reports.
final class Recorder implements PairListener {
    final ConcurrentLinkedQueue<Failure> peerFailures = new ConcurrentLinkedQueue<>();
    final ConcurrentLinkedQueue<Failure> localFailures = new ConcurrentLinkedQueue<>();

    @Override
    public void peerFailed(AttachedPeer peer, Failure failure) {
        peerFailures.add(failure);
    }

    @Override
    public void localFailed(Failure failure) {
        localFailures.add(failure);
    }
}
