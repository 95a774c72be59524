package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.export.vhost.DiskSession;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// One disk of a [Volume], as a vhost-user-blk front end uses it.
///
/// The session is a connection of the [ClientServer]. Where an NBD client would be disconnected, it connects again. A
/// lease lasts for one connection and one generation of the primary's history.
final class VolumeSession implements DiskSession {
    private final Volume volume;
    private final ClientServer server;
    private final String disk;
    private final BooleanSupplier survivesKill;
    private final WriterProcesses.Origin origin;

    /// Whether the front end has ended the session. Its socket is local, so only this node's stop can break it.
    private volatile boolean closedByFrontEnd;

    /// Guards changes of `connection`.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable Connection connection;

    /// @param processId the front end's; 0 if it is unknown
    /// @param survivesKill whether this host's disks keep their unflushed writes when the process is killed
    VolumeSession(
            Volume volume,
            ClientServer server,
            String disk,
            int processId,
            BooleanSupplier hasHungUp,
            BooleanSupplier survivesKill)
            throws BlockException {
        origin = new WriterProcesses.Origin(
                () -> ProcessHandle.of(processId).orElse(null), () -> closedByFrontEnd, hasHungUp, null);
        this.volume = volume;
        this.server = server;
        this.disk = disk;
        this.survivesKill = survivesKill;
        Connection _ = connect();
    }

    private final class Connection {
        final Nonce id = Actor.nonce();
        final Export export;
        final Exports.Attachment attachment;
        final VolumeClient client;
        final AtomicReference<@Nullable Period> period = new AtomicReference<>();
        volatile boolean ended;

        Connection(Export export) {
            this.export = export;
            ClientServer.Connection opened = server.connect(export, () -> ended = true, origin);
            attachment = opened.attachment();
            client = Objects.requireNonNull(opened.client());
        }

        /// A resize replaces the export.
        boolean isCurrent() {
            return !ended && export.root().equals(export().root());
        }
    }

    /// What the front end keeps of a lease. A later release must be able to read it.
    ///
    /// @param local whether this host was the primary
    private record Mark(Identity history, Nonce connection, boolean local) {
        static Mark parse(byte[] bytes) {
            ByteBuffer fields = ByteBuffer.wrap(bytes);
            return new Mark(new Identity(nonce(fields), nonce(fields), List.of(), 0), nonce(fields), fields.get() != 0);
        }

        private static Nonce nonce(ByteBuffer fields) {
            return new Nonce(fields.getLong(), fields.getLong());
        }

        byte[] toBytes() {
            ByteBuffer fields = ByteBuffer.allocate(HISTORY_BYTES);
            for (Nonce nonce : List.of(history.pair(), history.generation(), connection)) {
                fields.putLong(nonce.high()).putLong(nonce.low());
            }
            return fields.put((byte) (local ? 1 : 0)).array();
        }
    }

    /// A lease.
    private static final class Period implements Lease {
        private final Gate gate;
        private final Mark mark;

        /// The number of the volume's route.
        private final long route;

        /// Whether this host has been the primary since the process started, on disks that survive a kill.
        private final boolean restarted;

        Period(Gate gate, Mark mark, long route, boolean restarted) {
            this.gate = gate;
            this.mark = mark;
            this.route = route;
            this.restarted = restarted;
        }

        @Override
        public Gate gate() {
            return gate;
        }

        @Override
        public byte[] history() {
            return mark.toBytes();
        }

        @Override
        public boolean lacksWrites(byte[] recorded, boolean unflushed) {
            Mark earlier = Mark.parse(recorded);
            return switch (mark.history.lossSince(earlier.history)) {
                case NONE -> false;
                // The volume has read back the unflushed writes of a connection that is still open.
                case UNFLUSHED -> unflushed && !earlier.connection.equals(mark.connection) && !onlyRestarted(earlier);
                // Such a loss ends the connection. One that is still open has been idle for too many generations.
                case ANY -> !earlier.connection.equals(mark.connection);
            };
        }

        /// Returns whether the only loss is the one that this node has assumed at its start. The front end has
        /// outlived the previous process, so the host's page cache has too.
        private boolean onlyRestarted(Mark earlier) {
            Identity now = mark.history;
            int age = now.ancestors().indexOf(earlier.history.generation());
            Nonce successor = age == 0 ? now.generation() : now.ancestors().get(age - 1);
            return restarted
                    && earlier.local
                    && now.lossSince(new Identity(now.pair(), successor, List.of(), 0)) == WriteLoss.NONE;
        }
    }

    @Override
    public Export export() {
        for (Export export : server.list()) {
            if (export.name().equals(disk)) {
                return export;
            }
        }
        return Objects.requireNonNull(connection).export;
    }

    @Override
    public @Nullable Lease leaseNow() {
        Connection current = connection;
        Period period = current == null ? null : current.period.get();
        if (current == null || period == null) {
            return null;
        }
        return volume.isInGeneration(period.mark.history.generation())
                        && period.route == volume.routeNumber()
                        && current.isCurrent()
                ? period
                : null;
    }

    @Override
    public Lease awaitLease() throws BlockException {
        while (true) {
            Lease lease = leaseNow();
            if (lease != null) {
                return lease;
            }
            Connection current = connect();
            try {
                renew(current);
            } catch (BlockException e) {
                // The loss of a supervised volume fails a new connection too.
                if (volume.hasLostWrites() || (current.isCurrent() && !hasLostWrites(current))) {
                    throw e;
                }
                current.ended = true;
            }
        }
    }

    /// Waits for a primary, and begins a period, which has already ended if the route has changed meanwhile.
    private void renew(Connection current) throws BlockException {
        Period previous = current.period.get();
        long route = volume.routeNumber();
        Identity history = volume.history();
        if (previous == null) {
            // A flush succeeds only after the primary's history shows every loss.
            current.attachment.root().flush();
        } else {
            // Any request makes the volume read back the writes that a new primary may lack.
            volume.execute(current.client, false, (_, _) -> true);
        }
        if (history != null && route == volume.routeNumber()) {
            boolean local = volume.localBinding() != null;
            Mark mark = new Mark(history, current.id, local);
            boolean restarted = local && route == 1 && survivesKill.getAsBoolean();
            current.period.compareAndSet(previous, new Period(current.attachment.root(), mark, route, restarted));
        }
    }

    private static boolean hasLostWrites(Connection current) {
        try {
            current.client.requireNoLoss();
            return false;
        } catch (BlockException _) {
            return true;
        }
    }

    private Connection connect() throws BlockException {
        lock.lock();
        try {
            Connection current = connection;
            if (current != null && current.isCurrent()) {
                return current;
            }
            Connection next = switch (server.resolve(disk)) {
                case Exports.Found(Export export) -> new Connection(export);
                case Exports.Refused refused -> throw new BlockException(Kind.GONE, refused.reason());
            };
            connection = next;
            if (current != null) {
                current.attachment.detach().run();
            }
            return next;
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void close() {
        closedByFrontEnd = !server.hasHungUp();
        Objects.requireNonNull(connection).attachment.detach().run();
    }
}
