package dev.lockstep.colo.secondary;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.primary.Peer;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A side of a pair whose two sides settle who leads: the same command on both hosts, for good.
///
/// To follow after it has led, it ends its [SecondaryNode] and begins another one.
public final class PairNode implements Side {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final SecondaryOptions options;
    private final Peer partner;

    /// Taken while the sides change places.
    private final Semaphore changing = new Semaphore(1);

    /// Why the disk could not be made longer, for who asks next.
    private final AtomicReference<@Nullable QmpException> refusedGrowth = new AtomicReference<>();

    private volatile SecondaryNode current;
    private volatile @Nullable IOException failure;

    private PairNode(SecondaryOptions options, Peer partner) throws IOException {
        this.options = options.withoutForce();
        this.partner = partner;
        this.current = begin(options);
    }

    /// A disk that was written alone while another one is served never serves by itself again, also
    /// when that one is away: which of the two counts is for an operator to say.
    private SecondaryNode begin(SecondaryOptions first) throws IOException {
        try {
            return SecondaryNode.start(first, new Changes());
        } catch (Settlement.Outranked e) {
            LOG.warn(
                    "{}; it follows, and neither disk is overwritten until `lockstep colo resync --force` there gives"
                            + " up this one, or `lockstep colo failover --to latest --force` here the other",
                    e.getMessage());
            try (StateFile state = StateFile.open(options.state(), options.disks())) {
                state.store(state.record().orElseThrow().as(Standing.STALE));
            }
            return SecondaryNode.start(options, new Changes());
        }
    }

    /// Starts a side that has a partner.
    ///
    /// @throws IOException with one sentence if it cannot start
    public static PairNode start(SecondaryOptions options) throws IOException {
        return new PairNode(options, SecondaryNode.partner(options).orElseThrow());
    }

    /// What a node asks for that has to end for it.
    private final class Changes implements SecondaryNode.ChangeOfSides {
        @Override
        public void begin() throws QmpException {
            if (!changing.tryAcquire()) {
                throw new QmpException("the sides are changing places already");
            }
            Thread.ofVirtual().name("colo-switchover").start(() -> beginAgain(PairNode.this::promotePartner));
        }

        @Override
        public long grow(Status status, PairNodes.Part disk, long bytes) throws IOException, InterruptedException {
            long size = disk.edge().size();
            if (changing.availablePermits() == 0) {
                return size;
            }
            QmpException refusal = refusedGrowth.getAndSet(null);
            if (size >= bytes) {
                return size;
            }
            if (refusal != null) {
                throw refusal;
            }
            Growth growth = new Growth(disk.disk(), bytes, status.role() == Role.PRIMARY ? partner : null);
            growth.check(status.state(), disk.edge());
            if (changing.tryAcquire()) {
                Thread.ofVirtual().name("colo-grow").start(() -> run(growth));
            }
            return size;
        }
    }

    /// A side that led a moment ago goes on without a partner that was lost meanwhile, as at any other time.
    private void run(Growth growth) {
        AtomicBoolean lost = new AtomicBoolean();
        beginAgain(() -> {
            try {
                growth.run(options.buffers());
            } catch (IOException e) {
                LOG.warn("the disk keeps its length: {}", e.getMessage());
                refusedGrowth.set(new QmpException(String.valueOf(e.getMessage())));
                lost.set(e instanceof Growth.PartnerLost);
            }
        });
        try {
            if (lost.get() && options.onPeerLoss() == OnPeerLoss.CONTINUE) {
                current.failover(FailoverTo.LATEST, options.arbiter() == null);
            }
        } catch (IOException e) {
            LOG.warn("does not go on alone: {}", e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// If the other side does not come to lead, the two settle it when they find each other again.
    private void promotePartner() throws InterruptedException {
        try {
            partner.promote();
        } catch (IOException e) {
            LOG.warn("{} does not take over: {}", partner.monitor(), e.getMessage());
        }
    }

    /// What is done while nothing runs here.
    @FunctionalInterface
    private interface Meanwhile {
        void run() throws InterruptedException;
    }

    private void beginAgain(Meanwhile meanwhile) {
        try {
            current.close();
            meanwhile.run();
            current = begin(options);
        } catch (IOException e) {
            failure = e;
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            changing.release();
        }
    }

    @Override
    public void awaitQuit() throws IOException, InterruptedException {
        SecondaryNode node;
        do {
            node = current;
            try {
                node.awaitQuit();
            } catch (IOException e) {
                if (!node.wasOutranked()) {
                    throw e;
                }
                LOG.warn("{}; it follows from now on", e.getMessage());
                changing.acquire();
                beginAgain(() -> {});
            }
            changing.acquire();
            changing.release();
        } while (node != current);
        IOException cause = failure;
        if (cause != null) {
            throw cause;
        }
    }

    @Override
    public void close() throws IOException {
        changing.acquireUninterruptibly();
        current.close();
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return current.execute(command, arguments);
    }

    @Override
    public Status status() {
        return current.status();
    }

    @Override
    public long checkpoint() throws IOException, InterruptedException {
        return current.checkpoint();
    }

    @Override
    public FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        return current.failover(to, force);
    }

    @Override
    public void resync(NbdUri secondary, Address secondaryMonitor, boolean force)
            throws IOException, InterruptedException {
        current.resync(secondary, secondaryMonitor, force);
    }

    @Override
    public Verified verify(long offset, boolean repair) throws IOException {
        return current.verify(offset, repair);
    }

    @Override
    public void switchover() throws QmpException {
        current.switchover();
    }

    @Override
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        return current.grow(disk, bytes);
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        current.goAlone();
    }

    @Override
    public Pause lastPause() throws QmpException {
        return current.lastPause();
    }

    @Override
    public List<NbdUri> guestExports() {
        return current.guestExports();
    }
}
