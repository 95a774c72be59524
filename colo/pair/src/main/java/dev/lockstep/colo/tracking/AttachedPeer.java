package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Nonce;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One attachment of a peer: its gate, and whether it has been lost. A peer that returns has a new session, and gets a
/// new instance.
public final class AttachedPeer {
    public final Nonce session;
    public final Gate gate;

    /// The member's name. It changes when a pair is converted to a volume with members.
    public volatile String member;

    /// Whether the peer is in sync, apart from requests in flight.
    public volatile boolean inSync;

    /// Whether a range that the local disk cannot read may be taken from this peer during its resync.
    public volatile boolean repairSource;

    /// Whether the peer was outdated when its resync began. Its data then only repeats the primary's, and has no vote.
    public volatile boolean wasOutdated;

    /// Whether every write that the peer has missed is left to its resync. Only then does a flush on both nodes
    /// show that the peer has the other writes.
    public volatile boolean hasRecentWrites;

    /// Whether the member's previous session has ended for lack of space.
    public volatile boolean lackedSpace;

    /// Reports each request of the guest to the throttle of the peer's latest resync.
    public volatile Runnable onGuestRequest = () -> {};

    /// Connects to a further export of the session.
    public interface Connector {
        BlockDevice open(String suffix) throws BlockException;
    }

    public volatile Connector exports = suffix -> {
        throw new BlockException(BlockException.Kind.UNSUPPORTED, "the peer has no export " + suffix);
    };

    private final AtomicBoolean lost = new AtomicBoolean();
    private volatile @Nullable Gate checksums;
    private volatile @Nullable Gate scrub;

    public AttachedPeer(Nonce session, String member, Gate gate) {
        this.session = session;
        this.member = member;
        this.gate = gate;
    }

    /// Returns the peer's `BlockChecksums`; null if they are not open.
    @Nullable
    public Gate checksums() {
        return checksums;
    }

    /// Sets the peer's `BlockChecksums`, which then fail when the peer is lost.
    public void setChecksums(Gate opened) {
        checksums = opened;
        BlockException cause = gate.failure();
        if (cause != null) {
            opened.fail(cause);
        }
    }

    /// Forgets the peer's `BlockChecksums`, which are about to be closed.
    public void clearChecksums(Gate closing) {
        if (closing.equals(checksums)) {
            checksums = null;
        }
    }

    /// Returns the peer's `ScrubDevice`; null if it is not open.
    @Nullable
    public Gate scrub() {
        return scrub;
    }

    /// Sets the peer's `ScrubDevice`, which then fails when the peer is lost; null before it is closed.
    public void setScrub(@Nullable Gate opened) {
        scrub = opened;
        BlockException cause = gate.failure();
        if (opened != null && cause != null) {
            opened.fail(cause);
        }
    }

    /// Marks the peer as lost after a failed request. Only the first failure is reported to the
    /// listener.
    public void lose(PairListener.Failure failure, PairListener listener) {
        if (lose(failure.cause())) {
            listener.peerFailed(this, failure);
        }
    }

    /// Fails the peer's gate, so that requests in flight end soon and no later one succeeds.
    /// Thread-safe.
    ///
    /// @return whether this was the first call
    public boolean lose(BlockException cause) {
        gate.fail(cause);
        Stream.of(checksums, scrub).filter(Objects::nonNull).forEach(opened -> opened.fail(cause));
        return lost.compareAndSet(false, true);
    }
}
