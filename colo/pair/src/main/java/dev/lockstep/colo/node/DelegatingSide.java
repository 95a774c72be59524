package dev.lockstep.colo.node;

import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The base of the released entry points, which pass every call to a [ReplicaNode].
///
/// @deprecated only the deprecated entry points extend it
@Deprecated
public abstract class DelegatingSide implements Side {
    private final ReplicaNode node;

    protected DelegatingSide(ReplicaNode node) {
        this.node = node;
    }

    protected final ReplicaNode node() {
        return node;
    }

    /// Returns the rejection of a resize by a node with a fixed role.
    protected static QmpException fixedSize() {
        return new QmpException(NodeResize.FIXED_SIZE);
    }

    @Override
    public Status status() {
        return node.status();
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return node.execute(command, arguments);
    }

    @Override
    public long checkpoint() throws IOException, InterruptedException {
        return node.checkpoint();
    }

    @Override
    public FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        return node.failover(to, force);
    }

    @Override
    public FailoverTo defaultFailoverTarget() {
        return node.defaultFailoverTarget();
    }

    @Override
    public void resync(NbdUri secondary, Address secondaryMonitor, boolean force)
            throws IOException, InterruptedException {
        node.resync(secondary, secondaryMonitor, force);
    }

    @Override
    public void resync(boolean force) throws IOException, InterruptedException {
        node.resync(force);
    }

    @Override
    public long resyncRate() {
        return node.resyncRate();
    }

    @Override
    public void setResyncRate(long bytesPerSecond) throws QmpException {
        node.setResyncRate(bytesPerSecond);
    }

    @Override
    public Verified verify(long offset, boolean repair) throws IOException {
        return node.verify(offset, repair);
    }

    @Override
    public Verified repair(long offset, String preferred) throws IOException {
        return node.repair(offset, preferred);
    }

    @Override
    public void switchover() throws QmpException {
        node.switchover();
    }

    @Override
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        return node.grow(disk, bytes);
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        node.goAlone();
    }

    @Override
    public Pause lastPause() throws QmpException {
        return node.lastPause();
    }

    @Override
    public List<NbdUri> guestExports() {
        return node.guestExports();
    }

    @Override
    public void awaitQuit() throws IOException, InterruptedException {
        node.awaitQuit();
    }

    @Override
    public void close() throws IOException {
        node.close();
    }
}
