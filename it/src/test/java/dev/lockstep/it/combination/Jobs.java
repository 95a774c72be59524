package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.BACKING;
import static dev.lockstep.it.combination.Dimension.DETECT_ZEROES;
import static dev.lockstep.it.combination.Dimension.DISCARD;
import static dev.lockstep.it.combination.Dimension.FORMAT;
import static dev.lockstep.it.combination.Dimension.OPERATION;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.STORAGE;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.open.Formats;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import tools.jackson.databind.JsonNode;

/// Takes snapshots and runs block jobs while the guest writes.
final class Jobs {
    private final Stack stack;
    private final Scenario scenario;
    private final Server server;
    private final Model model;
    private final String format;

    /// The node of the image that receives the guest's writes.
    private String active = "disk";

    /// Whether the job's target has data that the job replaces.
    private boolean isTargetUsed;

    /// Whether the data of a LUKS image goes to images of another format.
    private final boolean decrypts;

    Jobs(Stack stack) {
        this.stack = stack;
        scenario = stack.scenario;
        server = stack.server;
        model = stack.guest.model;
        format = scenario.chosen.get(SECOND);
        decrypts =
                !format.equals("luks") && (scenario.chosen.is(FORMAT, "luks") || scenario.chosen.is(BACKING, "luks"));
    }

    void snapshot() throws Exception {
        scenario.expect("the snapshot", stack.image, model.copy());
        addOverlay();
    }

    void stream() throws Exception {
        snapshot();
        start("block-stream", active, "");
        finish();
        stack.image = Image.of(stack.image.node().deepCopy().putNull("backing"), stack.image.portable());
    }

    void commitActive() throws Exception {
        Image base = commitBase();
        addOverlay();
        start("block-commit", "guest", commitArguments(active));
        complete();
        stack.image = base;
    }

    void commitIntermediate() throws Exception {
        Image base = commitBase();
        addOverlay();
        String top = active;
        scenario.expect("the base of the commit", base, model.copy());
        addOverlay();
        start("block-commit", "guest", commitArguments(top));
        finish();
    }

    void mirror(String sync) throws Exception {
        Image target = addTarget(sync);
        String mode = scenario.random.nextBoolean() ? "background" : "write-blocking";
        start("blockdev-mirror", "guest", "'target':'target','sync':'%s','copy-mode':'%s',".formatted(sync, mode));
        complete();
        stack.image = target;
    }

    void backup(String sync) throws Exception {
        Image target = addTarget(sync);
        String arguments = "'target':'target','sync':'%s',".formatted(sync);
        if (sync.equals("incremental") || sync.equals("bitmap")) {
            server.execute("block-dirty-bitmap-add", "{'node':'%s','name':'changes'}", stack.topNode());
            stack.work();
            arguments += "'bitmap':'changes'," + (sync.equals("bitmap") ? "'bitmap-mode':'never'," : "");
        }
        Model expected = model.copy();
        start("blockdev-backup", stack.topNode(), arguments);
        if (sync.equals("none")) {
            expected.forgetUnchanged(model);
            server.execute("job-cancel", "{'id':'job'}");
            await("concluded");
            server.execute("job-dismiss", "{'id':'job'}");
        } else {
            finish();
        }
        server.execute("blockdev-del", "{'node-name':'target'}");
        scenario.expect("the backup", target, expected);
    }

    private String commitArguments(String top) {
        // The default base is the lowest image, which an `overlay` image never is.
        boolean named = stack.hasChain() && stack.backing.format().equals("overlay");
        return "'top-node':'%s',".formatted(top) + (named ? "'base':'%s',".formatted(stack.backing.name()) : "");
    }

    /// Returns the image that shows the result of a commit.
    private Image commitBase() {
        return stack.hasChain() ? stack.backing : stack.image;
    }

    private void addOverlay() throws Exception {
        String node = active + "-overlay";
        Image overlay = scenario.images.create(format, model.size(), stack.image, false);
        if (format.matches("qcow2|qed") && scenario.chosen.is(STORAGE, "sparse") && scenario.random.nextBoolean()) {
            // The daemon creates the image again, with its own name for the backing image.
            server.execute(
                    "blockdev-snapshot-sync",
                    "{'node-name':'%s','snapshot-node-name':'%s','snapshot-file':'%s','format':'%s',"
                            + "'force':true,'decrypt':%s}",
                    active,
                    node,
                    overlay.name(),
                    format,
                    decrypts);
        } else {
            server.execute(
                    "blockdev-add",
                    "%s",
                    overlay.tuned(scenario.chosen).put("node-name", node).putNull("backing"));
            server.execute("blockdev-snapshot", "{'node':'%s','overlay':'%s','decrypt':%s}", active, node, decrypts);
        }
        active = node;
        stack.image = overlay;
        stack.work();
    }

    /// Opens a target that has the data which the job does not copy. If the job copies everything, it has other data.
    private Image addTarget(String sync) throws Exception {
        Images images = scenario.images;
        Image target;
        if (sync.equals("top") && stack.hasChain()) {
            isTargetUsed = !Formats.isLayered(format) || format.equals("vmdk");
            target = isTargetUsed
                    ? images.holding(format, stack.initial, false)
                    : images.create(format, model.size(), stack.backing, false);
        } else if (scenario.chosen.is(OPERATION, "mirror-none", "backup-incremental", "backup-bitmap")) {
            target = images.holding(format, model.bytes(), false);
        } else if (sync.equals("top")) {
            target = images.holding(format, new byte[model.size()], false);
        } else if (scenario.random.nextBoolean()) {
            isTargetUsed = true;
            target = images.holding(format, Guest.noise(scenario.random, model.size()), false);
        } else {
            target = images.create(format, model.size(), null, false);
        }
        isTargetUsed |= scenario.chosen.is(STORAGE, "used-device");
        // A pair's own disk unmaps by default, but a node that is added to it does not.
        Case options =
                scenario.chosen.is(DETECT_ZEROES, "unmap") ? scenario.chosen.with(DISCARD, "unmap") : scenario.chosen;
        server.execute("blockdev-add", "%s", target.tuned(options).put("node-name", "target"));
        return target;
    }

    /// Starts a job. The guest writes while it is throttled, and again while it runs at full speed.
    private void start(String command, String device, String arguments) throws Exception {
        server.execute(
                command,
                "{%s'device':'%s','job-id':'job','speed':1,'auto-finalize':false,'auto-dismiss':false,'decrypt':%s}",
                isTargetUsed ? arguments + "'force':true," : arguments,
                device,
                decrypts);
        stack.work();
        try {
            server.execute("block-job-set-speed", "{'device':'job','speed':0}");
        } catch (QmpException _) {
            // A job with little to copy has already ended.
            await("pending");
        }
        stack.work();
    }

    private void complete() throws Exception {
        await("ready");
        stack.work();
        server.execute("job-complete", "{'id':'job'}");
        finish();
    }

    private void finish() throws Exception {
        await("pending");
        server.execute("job-finalize", "{'id':'job'}");
        assertEquals("", await("concluded").path("error").asString(), "the job's error");
        server.execute("job-dismiss", "{'id':'job'}");
    }

    private JsonNode await(String status) throws Exception {
        Server.await(
                "a job that is " + status, () -> job().path("status").asString().matches(status + "|concluded"));
        JsonNode job = job();
        if (!status.equals("concluded") && job.has("error")) {
            throw new IOException("the job has failed: " + job);
        }
        assertEquals(status, job.path("status").asString(), job::toString);
        return job;
    }

    private JsonNode job() throws Exception {
        return server.query("query-jobs")
                .valueStream()
                .filter(it -> it.path("id").asString().equals("job"))
                .findAny()
                .orElseThrow();
    }
}
