package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The connections of one host that own the volume together. Once the group has lost ownership, their
/// writes fail for as long as they stay connected, and on the later connections of its [WriterProcesses].
final class ClientGroup {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    static final String REVOKED =
            "another host has written to the volume and owns it now; only one host may write at a time";
    static final String FENCED = "this host is fenced: the volume accepts writes only from the host of its guest";

    private record Channel(Route route, Route.Writer writer) {}

    private final Supplier<String> host;
    private final Nonce id;

    /// Lets one thread at a time open a channel, because each new channel fences the one before.
    private final Semaphore opening = new Semaphore(1);

    private final AtomicReference<@Nullable Channel> channel = new AtomicReference<>();
    private final AtomicBoolean revoked = new AtomicBoolean();
    private final AtomicBoolean reported = new AtomicBoolean();

    /// The term in which the group became the owner; 0 before that.
    private volatile long term;

    /// Whether a primary has confirmed the term to this process.
    private volatile boolean confirmed;

    ClientGroup(Supplier<String> host) {
        this(host, Actor.nonce(), 0);
    }

    /// Restores a group of an earlier process.
    ClientGroup(Supplier<String> host, Nonce id, long term) {
        this.host = host;
        this.id = id;
        this.term = term;
    }

    Nonce id() {
        return id;
    }

    long term() {
        return term;
    }

    boolean isRevoked() {
        return revoked.get();
    }

    boolean isOwner() {
        return confirmed && !revoked.get();
    }

    /// Takes note of the primary's owner, and returns whether this group owns the volume. A fenced group does not,
    /// although the primary records it as the owner until another group writes.
    boolean observe(Optional<Ownership> owner) {
        if (owner.isEmpty() || term == 0) {
            return false;
        }
        boolean ours = owner.get().group().equals(id);
        if (!ours && owner.get().term() > term) {
            revoked.set(true);
        }
        return ours && !revoked.get();
    }

    /// Returns the device for writes to a disk if a channel is open on a route; otherwise null. It does not block.
    @Nullable
    BlockDevice openWriter(Route route, int disk) {
        Channel current = channel.get();
        return current != null && current.route().equals(route) && !revoked.get()
                ? current.writer().disks().get(disk)
                : null;
    }

    /// Returns the device for writes to a disk, acquiring ownership first if necessary.
    ///
    /// @throws BlockException with the kind `DENIED` if the group has lost ownership
    BlockDevice writer(Route route, int disk) throws BlockException {
        BlockDevice open = openWriter(route, disk);
        if (open != null) {
            return open;
        }
        opening.acquireUninterruptibly();
        try {
            open = openWriter(route, disk);
            return open != null ? open : acquire(route, term).disks().get(disk);
        } finally {
            opening.release();
        }
    }

    /// Acquires the volume for a connection that has no group yet, and makes it a member.
    ///
    /// @param deposes whether to take it from another host that is writing
    void acquireFor(Route route, AtomicReference<@Nullable ClientGroup> membership, boolean deposes)
            throws BlockException {
        opening.acquireUninterruptibly();
        try {
            if (membership.get() == null) {
                Route.Writer _ = acquire(route, deposes || term > 0 ? term : Route.UNLESS_IN_USE);
                membership.compareAndSet(null, this);
            }
        } finally {
            opening.release();
        }
    }

    private Route.Writer acquire(Route route, long heldTerm) throws BlockException {
        if (revoked.get()) {
            throw new BlockException(Kind.DENIED, REVOKED);
        }
        try {
            Route.Writer writer = route.openWriter(host.get(), id, heldTerm);
            term = writer.term();
            if (!confirmed) {
                confirmed = true;
                route.ownerArrived(host.get(), this::isOwner);
            }
            channel.set(new Channel(route, writer));
            return writer;
        } catch (BlockException e) {
            // The connections of a fenced owner have outdated caches, so they stay revoked if the fence is lifted.
            if (e.kind() == Kind.DENIED || (e.kind() == Kind.READ_ONLY && term > 0)) {
                revoked.set(true);
            }
            if (e.kind() == Kind.READ_ONLY && reported.compareAndSet(false, true)) {
                LOG.warn("a write was rejected: {}", e.getMessage());
            }
            throw e;
        }
    }

    /// Gives up the channel after the last writing connection has closed. The group stays the owner.
    void closeChannel() {
        Channel last = channel.getAndSet(null);
        if (last != null) {
            last.route().writersLeft();
        }
    }

    /// Logs the first write that fails for lack of ownership. NBD clients see only the error number.
    void reportRevoked(String volume) {
        if (reported.compareAndSet(false, true)) {
            LOG.warn("{}: a write was rejected: {}", volume, REVOKED);
        }
    }

    /// Forgets the channel that a device belongs to, so that the next write opens a new one.
    void dropWriter(BlockDevice failed) {
        Channel current = channel.get();
        if (current != null && current.writer().disks().contains(failed)) {
            channel.compareAndSet(current, null);
        }
    }
}
