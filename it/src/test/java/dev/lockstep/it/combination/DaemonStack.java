package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.COPY_ON_READ;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.STACK;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;
import tools.jackson.databind.node.ObjectNode;

/// A storage daemon that exports an image, a slice of one, or a quorum.
class DaemonStack extends Stack {
    /// The offset of a slice in bytes, which lies inside a cluster.
    private static final int SLICE_OFFSET = (1 << 19) - 512;

    private final List<Image> children = new ArrayList<>();

    DaemonStack(Scenario scenario) {
        super(scenario);
    }

    @Override
    void start() throws Exception {
        int size = chosen.diskBytes();
        int offset = chosen.is(STACK, "slice") ? SLICE_OFFSET : 0;
        image = createImage(offset == 0 ? size : size + (1 << 20));
        if (offset > 0) {
            Model outside = new Model(initial);
            outside.forget(offset, size);
            scenario.expect("the image around the slice", image, outside);
            image = Image.of(
                    Cli.json("{'driver':'raw','offset':%d,'size':%d,'file':%s}", offset, size, image.node()),
                    image.portable());
        } else if (chosen.is(STACK, "quorum-above")) {
            children.addAll(
                    List.of(image, createImage(size), scenario.images.holding(chosen.get(SECOND), initial, false)));
            ObjectNode quorum = Storage.quorum();
            children.forEach(it -> quorum.withArray("children").add(it.node()));
            image = Image.of(quorum, false);
        }
        serve(needsProcess());
        guest = scenario.connect(server.uri("top"), new Model(Arrays.copyOfRange(initial, offset, offset + size)));
    }

    @Override
    String topNode() {
        return chosen.is(COPY_ON_READ, "on") ? "top" : "disk";
    }

    @Override
    void resize(int size) throws Exception {
        server.execute("block_resize", "{'node-name':'%s','size':%d}", topNode(), size);
        guest.model.grow(size);
        reconnect(guest.model);
    }

    @Override
    void verifyStored() throws Exception {
        if (endsCleanly() && image.format().equals("quorum")) {
            for (Image child : children) {
                scenario.images.verify("a child of the quorum", child, guest.model);
            }
        }
        serve(false);
        resume();
        stopAndVerify();
    }

    void serve(boolean ownProcess) throws Exception {
        startDaemon(ownProcess, List.of(image.served(chosen, "disk").put("node-name", topNode())), "");
    }

    final void startDaemon(boolean ownProcess, List<ObjectNode> nodes, String moreOptions) throws Exception {
        server.start(
                ownProcess,
                String.join(
                        " ",
                        "daemon",
                        Cli.SECRET,
                        "--chardev socket,id=c,server=on,wait=off,path=" + server.monitorSocket,
                        "--monitor chardev=c",
                        nodes.stream().map(it -> "--blockdev " + it).collect(Collectors.joining(" ")),
                        "--nbd-server addr.type=unix,addr.path=" + server.exportSocket,
                        writableExport("id=guest,name=top,node-name=" + topNode()),
                        moreOptions));
        server.query("query-block-exports");
    }

    final String writableExport(String options) {
        return "--export type=nbd,writable=on," + options
                + (chosen.is(CACHE, "writethrough", "directsync") ? ",writethrough=on" : "");
    }
}
