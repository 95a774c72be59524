package dev.lockstep.colo.node;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;

/// Checks a request to grow a disk, and passes it to the state machine.
record NodeResize(NodeOptions options, NodeExecutor executor, PairNodes nodes) {
    /// Why a node with a fixed role does not grow an image.
    private static final String FIXED_SIZE =
            "only nodes started with `lockstep colo node` grow their images while they run;"
                    + " stop both nodes, and run `lockstep img resize` on each";

    /// Grows a disk as `Side.grow` describes.
    ///
    /// @param awaitRunningPair gives a primary the time to join its peer
    long grow(String disk, long bytes, Runnable awaitRunningPair) throws IOException, InterruptedException {
        Actor actor = executor.actor();
        PairNodes.Part part = nodes.part(disk);
        if (part.edge().size() >= bytes) {
            return part.edge().size();
        }
        while (!prepare(disk, bytes)) {
            // Each step zeroes a piece.
        }
        if (actor.node().role() == Role.PRIMARY) {
            awaitRunningPair.run();
            if (executor.allowsSurplus()) {
                executor.peer().prepareGrowth(actor.node().sessions().values(), disk, bytes);
            }
        }
        ReplicaState node = actor.node();
        if (node.role() == Role.SECONDARY) {
            Message.Reply _ = actor.call(new Message.Grow(disk, bytes));
        } else if (node.hasMembers()
                || node.state() == State.RUNNING
                || (node.state() == State.DEGRADED && peerHasGrown(disk, bytes))) {
            actor.order(new Order.Resize(disk, bytes));
            awaitMembers(actor);
        } else {
            throw new QmpException("a resize needs a running pair, and this node is "
                    + node.state().label());
        }
        return nodes.part(disk).edge().size();
    }

    /// Precedes a promotion. A blank disk of a new node takes the size of the smallest peer that cannot grow. A forced
    /// first promotion gives up the data of the peers.
    ///
    /// @throws QmpException if a disk with data does not fit on a peer, unless the promotion is forced
    void fitToPeers(boolean force) throws IOException, InterruptedException {
        if (executor.actor().node().record().isPresent() || !executor.allowsSurplus()) {
            return;
        }
        if (force) {
            executor.peer().giveUpData();
        }
        for (PairNodes.Part part : nodes.parts()) {
            String disk = part.disk().name();
            long bytes = executor.peer().fittingSize(disk, part.edge().size());
            if (bytes < part.edge().size() && BlankCheck.isBlank(part.edge(), /* needsProof= */ false)) {
                // A later resize zeroes the range that the disk loses here.
                new BlankCheck(force, "--force")
                        .requireZeroes(
                                part.edge(),
                                part.disk().image(),
                                bytes,
                                part.edge().size());
                Message.Reply _ = executor.actor().call(new Message.Grow(disk, bytes));
            } else if (bytes < part.edge().size() && !force) {
                throw new QmpException(("%s has data and a size of %d bytes, but a peer's disk has only %d and cannot"
                                + " grow; extend that disk, or replace it with a larger one")
                        .formatted(part.disk().image(), part.edge().size(), bytes));
            }
        }
    }

    /// Waits until every promotable member has joined again, and has thereby grown.
    private void awaitMembers(Actor actor) throws QmpException {
        if (actor.node().hasMembers()
                && !actor.await(
                        node -> node.role() == Role.PRIMARY && !node.holdsWrites(), options.ioTimeout.toNanos())) {
            throw new QmpException(
                    "the primary's disk has grown, but too few members have followed; see `lockstep colo status`");
        }
    }

    private boolean peerHasGrown(String disk, long bytes) throws InterruptedException {
        try {
            return executor.peer().diskSize(disk) >= bytes;
        } catch (IOException _) {
            return false;
        }
    }

    /// Rejects a resize that is known to fail, or else zeroes a piece of the range that the disk would gain. Returns
    /// whether the disk can now grow without delay.
    boolean prepare(String disk, long bytes) throws IOException {
        PairNodes.Part part = nodes.part(disk);
        String image = part.disk().image();
        if (bytes % SECTOR_BYTES != 0) {
            throw new QmpException(
                    "%d bytes are not a whole number of sectors; give a multiple of 512".formatted(bytes));
        }
        long _ = part.edge().remeasure();
        if (part.capacity() >= bytes) {
            // A protected disk is zeroed by the resize itself, which follows a primary's comparison or consent.
            return executor.actor().node().content().isProtected() || nodes.surplus.zeroStep(disk, bytes);
        } else if (part.isDevice()) {
            throw new QmpException("%s is a device of %d bytes; extend it to at least %d bytes first"
                    .formatted(image, part.capacity(), bytes));
        } else if (!options.settings.negotiates()) {
            throw new QmpException(FIXED_SIZE);
        } else if (!(part.edge().device() instanceof Resizable)) {
            throw new QmpException("%s has a format whose size is fixed".formatted(image));
        }
        return true;
    }
}
