package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.SECOND;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The secondary of `docs/colo-qmp.md`. A second client writes to the target disk, as the primary does.
final class ColoStack extends DaemonStack {
    private @Nullable Guest primary;
    private Model checkpoint;
    private String bufferFormat;

    ColoStack(Scenario scenario) {
        super(scenario);
    }

    @Override
    void start() throws Exception {
        image = createImage(chosen.diskBytes());
        bufferFormat = chosen.is(SECOND, "overlay") ? "overlay" : "qcow2";
        Image hidden = scenario.images.create(bufferFormat, initial.length, image, false);
        Image active = scenario.images.create(bufferFormat, initial.length, hidden, false);
        ObjectNode replica = Cli.json("{'driver':'replication','mode':'secondary','top-id':'top','file':'active'}");
        if (scenario.images.has("luks")) {
            // The active and the hidden disk are plain images.
            replica.put("decrypt", true);
        }
        ObjectNode quorum =
                Cli.json("{'driver':'quorum','vote-threshold':1,'read-pattern':'fifo','children':[%s]}", replica);
        startDaemon(
                needsProcess(),
                List.of(
                        image.served(chosen, "").put("node-name", "disk"),
                        hidden.tuned(chosen).put("node-name", "hidden").put("backing", "disk"),
                        active.tuned(chosen).put("node-name", "active").put("backing", "hidden"),
                        Image.of(quorum, false).tuned(chosen).put("node-name", "top")),
                writableExport("id=copy,node-name=disk") + " --export type=nbd,id=checkpoint,node-name=hidden");
        server.execute("xen-set-replication", "{'enable':true,'primary':false}");
        checkpoint = new Model(initial);
        primary = scenario.connect(server.uri("disk"), checkpoint.copy());
        guest = scenario.connect(server.uri("top"), checkpoint.copy());
    }

    @Override
    String topNode() {
        return "top";
    }

    @Override
    List<Guest> guests() {
        return primary == null ? List.of(guest) : List.of(primary, guest);
    }

    @Override
    void verify() throws Exception {
        if (primary != null) {
            scenario.verify(server.uri("hidden"), checkpoint);
        }
        super.verify();
    }

    @Override
    void checkpoint() throws Exception {
        server.execute("xen-colo-do-checkpoint", "{}");
        checkpoint = primary.model.copy();
        reconnect(checkpoint.copy());
        work();
    }

    @Override
    void failOver() throws Exception {
        if (scenario.random.nextBoolean()) {
            checkpoint();
        }
        primary.close();
        primary = null;
        commit();
    }

    private void commit() throws Exception {
        server.execute("xen-set-replication", "{'enable':false,'primary':false,'failover':true}");
        guest.work();
        Server.await("the commit", () -> !state().equals("committing"));
        assertEquals("committed", state());
    }

    private String state() throws Exception {
        return server.query("query-replication").path(0).path("state").asString();
    }

    @Override
    void verifyStored() throws Exception {
        scenario.images.verify("the target disk", image, primary == null ? guest.model : primary.model);
        // Only qcow2 stores the secondary's state, and a checkpoint outlasts only a clean stop.
        if (bufferFormat.equals("qcow2") && (primary == null || endsCleanly())) {
            server.restart();
            if (primary != null) {
                reconnect(guest.model);
                commit();
                guest.verify();
            } else {
                resume();
            }
            stopAndVerify();
        }
    }
}
