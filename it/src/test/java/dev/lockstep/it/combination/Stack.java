package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.BACKING;
import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.FORMAT;
import static dev.lockstep.it.combination.Dimension.OPERATION;
import static dev.lockstep.it.combination.Dimension.SIZE;
import static dev.lockstep.it.combination.Dimension.STACK;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import java.io.IOException;
import java.util.Arrays;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The servers and nodes between a guest and its images.
abstract class Stack {
    enum Kind {
        PLAIN,
        SLICE,
        QUORUM_ABOVE,
        QUORUM_BELOW,
        COLO,
        PAIR_SYNC,
        PAIR_CHECKPOINT,
        PAIR_COLO,
        AGENT;

        Stack create(Scenario scenario) {
            return switch (this) {
                case PLAIN ->
                    scenario.chosen.get(OPERATION).startsWith("disk-")
                            ? new DiskStack(scenario)
                            : new DaemonStack(scenario);
                case SLICE, QUORUM_ABOVE, QUORUM_BELOW -> new DaemonStack(scenario);
                case COLO -> new ColoStack(scenario);
                case PAIR_SYNC, PAIR_CHECKPOINT, PAIR_COLO -> new PairStack(scenario);
                case AGENT -> new AgentStack(scenario);
            };
        }
    }

    final Scenario scenario;
    final Case chosen;

    /// The guest's server.
    Server server;

    Guest guest;

    /// What holds the guest's disk now.
    Image image;

    /// The contents of the guest's image at the start, and of its backing image.
    byte[] initial;

    @Nullable
    Image backing;

    Stack(Scenario scenario) {
        this.scenario = scenario;
        chosen = scenario.chosen;
        server = scenario.server("server");
    }

    /// Creates the images, starts the servers, and connects the guests.
    abstract void start() throws Exception;

    /// Compares what the stopped servers have left with the models.
    abstract void verifyStored() throws Exception;

    /// Grows the disk, and reconnects the guest.
    abstract void resize(int size) throws Exception;

    void checkpoint() throws Exception {
        throw new UnsupportedOperationException();
    }

    void failOver() throws Exception {
        throw new UnsupportedOperationException();
    }

    List<Guest> guests() {
        return List.of(guest);
    }

    /// Returns the servers, in the order in which they are stopped.
    List<Server> servers() {
        return List.of(server);
    }

    /// Returns the name of the node that the guest used at the start.
    String topNode() {
        return "top";
    }

    /// Returns whether jobs see the backing image as a part of the disk's chain.
    final boolean hasChain() {
        return backing != null && !chosen.is(STACK, "slice", "quorum-above", "colo");
    }

    final void work() throws IOException {
        for (Guest each : guests()) {
            each.work();
        }
    }

    /// Compares every view of the running stack with its model.
    void verify() throws Exception {
        for (Guest each : guests()) {
            each.verify();
        }
    }

    /// Stops the servers under the guests, and returns whether all have reported success.
    final boolean stop(boolean byQuit) throws Exception {
        boolean clean = true;
        for (Server each : servers()) {
            beforeStop(each);
            clean &= (byQuit && each.isRunning()) ? each.quit() : each.terminate();
        }
        return clean;
    }

    void beforeStop(Server stopping) throws Exception {}

    /// Ends the guests and the servers after the drive has lost power.
    final void abandon() {
        guests().forEach(Guest::close);
        servers().forEach(Server::close);
    }

    /// Returns whether the guest's server is a process. Only a real signal needs one, and it costs several cases.
    final boolean needsProcess() {
        return chosen.is(ENDING, "sigterm") && Rounds.isSoak();
    }

    final boolean endsCleanly() {
        return chosen.is(ENDING, "quit", "sigterm");
    }

    /// Creates an image in the guest's format. All such images have the same contents and backing image.
    final Image createImage(int size) throws Exception {
        if (initial == null) {
            initial = scenario.initialContent(size);
            int backed = chosen.is(SIZE, "short-backing") ? size - 512 * scenario.random.nextInt(1, size / 1024) : size;
            Arrays.fill(initial, backed, size, (byte) 0);
            backing = chosen.is(BACKING, "none")
                    ? null
                    : scenario.images.holding(chosen.get(BACKING), Arrays.copyOf(initial, backed), false);
        }
        boolean onQuorum = chosen.is(STACK, "quorum-below");
        return backing == null
                ? scenario.images.holding(chosen.get(FORMAT), initial, onQuorum)
                : scenario.images.create(chosen.get(FORMAT), size, backing, onQuorum);
    }

    /// Returns the options with which a pair's node or an agent opens an image.
    final String diskOptions(Image disk) {
        ObjectNode node = disk.served(chosen, "");
        return node.equals(disk.node())
                ? "--disk %s -f %s".formatted(disk.name(), disk.format())
                : "--disk json:" + node;
    }

    final void reconnect(Model model) throws IOException {
        guest.close();
        guest = scenario.connect(server.uri("top"), model);
    }

    /// Checks the disk of a restarted server, and that it still works.
    final void resume() throws Exception {
        reconnect(guest.model);
        byte[] found = guest.read(0, guest.model.size());
        guest.model.checkStored("the restarted disk", found);
        reconnect(guest.model.resolvedTo(found));
        guest.work();
        guest.verify();
    }

    /// Stops the restarted servers, and checks the guest's image.
    final void stopAndVerify() throws Exception {
        assertTrue(stop(true), "the stop after the restart has failed");
        guest.model.flush();
        scenario.images.verify("the guest's image", image, guest.model);
    }
}
