package dev.lockstep.colo.node;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.graph.Resizable;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;

/// Checks a request to grow a disk, and passes it to the state machine.
record NodeResize(NodeOptions options, NodeExecutor executor, PairNodes nodes) {
    /// Why a node with a fixed role rejects a resize.
    static final String FIXED_SIZE = "only nodes started with `lockstep colo node` can be resized while they run;"
            + " stop both nodes, and run `lockstep img resize` on each";

    /// Grows a disk as `Side.grow` describes.
    ///
    /// @param awaitRunningPair gives a primary the time to join its peer
    long grow(String disk, long bytes, Runnable awaitRunningPair) throws IOException, InterruptedException {
        Actor actor = executor.actor();
        if (!options.settings.negotiates()) {
            throw new QmpException(FIXED_SIZE);
        }
        PairNodes.Part part = nodes.part(disk);
        if (part.edge().size() >= bytes) {
            return part.edge().size();
        }
        checkGrowth(part, bytes);
        if (actor.node().role() == Role.PRIMARY) {
            awaitRunningPair.run();
        }
        ReplicaState node = actor.node();
        if (node.role() == Role.SECONDARY) {
            Message.Reply _ = actor.call(new Message.Grow(disk, bytes));
        } else if (node.hasMembers()
                || node.state() == State.RUNNING
                || (node.state() == State.DEGRADED && peerHasGrown(disk, bytes))) {
            // Members copy the added range when they join again.
            boolean zeroed = growsWithZeroes(part)
                    && (node.hasMembers() || executor.peer().growsWithZeroes(disk));
            actor.order(new Order.Resize(disk, bytes, zeroed));
            awaitMembers(actor);
        } else {
            throw new QmpException("a resize needs a running pair, and this node is "
                    + node.state().label());
        }
        return nodes.part(disk).edge().size();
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

    /// Whether an added range reads as zeroes. Otherwise the disk is a device.
    static boolean growsWithZeroes(PairNodes.Part part) {
        Path file = part.disk().file();
        boolean isDeleted =
                file != null && Files.notExists(file) && !part.edge().growsWithStaleData();
        return file == null
                || isDeleted
                || Files.isRegularFile(file)
                || part.edge().placesOnWrite();
    }

    /// Rejects a resize that is known to fail.
    private static void checkGrowth(PairNodes.Part part, long bytes) throws IOException {
        if (bytes % SECTOR_BYTES != 0) {
            throw new QmpException(
                    "%d bytes are not a whole number of sectors; give a multiple of 512".formatted(bytes));
        }
        if (!(part.edge().device() instanceof Resizable)) {
            throw new QmpException(
                    "%s has a format whose size is fixed".formatted(part.disk().image()));
        }
        Path file = part.disk().file();
        if (file == null || growsWithZeroes(part)) {
            return;
        }
        try (FileChannel volume = FileChannel.open(file)) {
            if (volume.size() != bytes) {
                throw new QmpException("%s is a device of %d bytes; extend it to the new size first, on both hosts"
                        .formatted(file, volume.size()));
            }
        }
    }
}
