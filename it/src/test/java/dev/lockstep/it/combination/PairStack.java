package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.STACK;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Two nodes of `colo node`. The secondary starts with other data, in the second format.
final class PairStack extends Stack {
    private final String mode;
    private final Server primary;
    private final Server secondary;
    private Image replica;

    /// The secondary's own guest, in `colo` mode.
    private @Nullable Guest follower;

    /// The secondary's guest, if the secondary has taken over by itself.
    private @Nullable Guest successor;

    private boolean hasPrimaryFailed;

    /// Null in `sync` mode, and after a failover.
    private @Nullable Model checkpoint;

    PairStack(Scenario scenario) {
        super(scenario);
        mode = chosen.get(STACK).substring("pair-".length());
        primary = server;
        secondary = scenario.server("secondary");
    }

    @Override
    void start() throws Exception {
        image = createImage(chosen.diskBytes());
        replica = scenario.images.holding(chosen.get(SECOND), scenario.initialContent(initial.length), false);
        secondary.start(false, command(secondary, replica, primary));
        primary.start(needsProcess(), command(primary, image, secondary));
        // The second image has other data than the first.
        Cli.run("colo promote --force --monitor unix:" + primary.monitorSocket);
        awaitRunning();
        guest = scenario.connect(primary.uri("top"), new Model(initial));
        takeCheckpoint();
        if (checkpoint != null) {
            secondary.execute(
                    "nbd-server-start", "{'addr':{'type':'unix','data':{'path':'%s/views'}}}", scenario.directory);
        }
    }

    private String command(Server node, Image disk, Server peer) throws IOException {
        Path state = Files.createDirectory(scenario.drive.root.resolve(node.equals(primary) ? "a" : "b"));
        List<String> buffers = List.of("ram", state + " --no-durable", state.toString());
        return String.join(
                " ",
                "colo node --name top --heartbeat-timeout 30 --io-timeout 30 --client-timeout 2 --mode " + mode,
                diskOptions(disk),
                "--state " + state.resolve("state"),
                mode.equals("sync") ? "" : "--buffers " + buffers.get(scenario.random.nextInt(buffers.size())),
                "--export unix:%s --listen unix:%1$s.peer --monitor unix:%s"
                        .formatted(node.exportSocket, node.monitorSocket),
                "--peer unix:%s.peer --peer-monitor unix:%s".formatted(peer.exportSocket, peer.monitorSocket));
    }

    @Override
    List<Guest> guests() {
        return follower == null ? List.of(guest) : List.of(guest, follower);
    }

    @Override
    List<Server> servers() {
        return List.of(primary, secondary);
    }

    @Override
    void verify() throws Exception {
        super.verify();
        if (checkpoint != null) {
            secondary.execute("block-export-add", "{'type':'nbd','id':'view','node-name':'hidden-disk'}");
            scenario.verify("nbd+unix:///hidden-disk?socket=%s/views".formatted(scenario.directory), checkpoint);
            secondary.execute("block-export-del", "{'id':'view','mode':'hard'}");
        }
    }

    @Override
    void checkpoint() throws Exception {
        takeCheckpoint();
        work();
    }

    private void takeCheckpoint() throws Exception {
        if (!mode.equals("sync")) {
            primary.execute("colo-checkpoint-now", "{}");
            checkpoint = guest.model.copy();
        }
        if (mode.equals("colo")) {
            Optional.ofNullable(follower).ifPresent(Guest::close);
            follower = scenario.connect(secondary.uri("top"), checkpoint.copy());
        }
    }

    /// Promotes the secondary by force, because a stop of the primary would take another checkpoint.
    @Override
    void failOver() throws Exception {
        checkpoint();
        boolean rollsBack = follower != null || (checkpoint != null && scenario.random.nextBoolean());
        Model survivor = follower != null ? follower.model : rollsBack ? checkpoint : guest.model;
        guests().forEach(Guest::close);
        secondary.execute("colo-failover", "{'to':'%s','force':true}", rollsBack ? "checkpoint" : "latest");
        primary.close();
        server = secondary;
        image = replica;
        follower = null;
        checkpoint = null;
        reconnect(survivor);
        work();
        Server.await("the end of the failover", () -> !state(secondary).equals("failing-over"));
    }

    @Override
    void resize(int size) throws Exception {
        Cli.run("colo resize --monitor unix:%s %d".formatted(primary.monitorSocket, size));
        guest.model.grow(size);
        reconnect(guest.model);
        checkpoint();
    }

    /// In `colo` mode, a primary whose disk fails hands its role to the secondary, whose own guest then survives.
    @Override
    void beforeStop(Server stopping) throws Exception {
        if (follower == null || !stopping.isRunning() || !chosen.is(ENDING, "full-disk", "failed-flush")) {
            return;
        }
        JsonNode status = stopping.query("colo-status");
        if (stopping.equals(primary)) {
            hasPrimaryFailed = status.path("disk").asString().equals("failed");
        } else if (hasPrimaryFailed && status.path("role").asString().equals("primary")) {
            Server.await(
                    "the end of the failover",
                    () -> !state(secondary).equals("failing-over")
                            || secondary.query("colo-status").hasNonNull("error"));
            successor = state(secondary).equals("degraded") ? follower : null;
        }
    }

    @Override
    void verifyStored() throws Exception {
        if (server.equals(secondary)) {
            scenario.images.verify("the survivor's image", image, guest.model);
        } else if (successor != null) {
            scenario.images.verify("the promoted secondary's image", replica, successor.model);
        } else if (chosen.is(ENDING, "full-disk", "failed-flush")) {
            verifyEitherImage();
        } else {
            scenario.images.verify("the primary's image", image, guest.model);
            scenario.images.verify("the secondary's image", replica, guest.model);
            // Nodes on storage without an identity wait for the operator.
            if (!scenario.storage.hasFixedSize()) {
                secondary.restart();
                primary.restart();
                Server.await("the primary", () -> state(primary).equals("running") || needsConfirmation());
                if (needsConfirmation()) {
                    Cli.run("colo resync --monitor unix:" + primary.monitorSocket);
                }
                awaitRunning();
                resume();
                stopAndVerify();
                scenario.images.verify("the restarted secondary's image", replica, guest.model);
            }
        }
    }

    /// The node whose disk has failed first is outdated.
    private void verifyEitherImage() throws Exception {
        try {
            scenario.images.verify("the primary's image", image, guest.model);
        } catch (AssertionError e) {
            scenario.images.verify(e.getMessage() + ", and the secondary's", replica, guest.model);
        }
    }

    private boolean needsConfirmation() throws Exception {
        return primary.query("colo-status").toString().contains("not copied automatically");
    }

    private void awaitRunning() {
        Server.await(
                "a running pair",
                () -> state(primary).equals("running") && state(secondary).equals("running"));
    }

    private static String state(Server node) throws Exception {
        return node.query("colo-status").path("state").asString();
    }
}
