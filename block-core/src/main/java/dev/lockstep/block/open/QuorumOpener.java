package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.QuorumChild;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.block.quorum.QuorumOptions;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/// The driver `quorum`.
///
/// | option | meaning |
/// |---|---|
/// | `children` | the copies |
/// | `vote-threshold` | how many must agree; all by default |
/// | `read-pattern` | `quorum` (by vote) or `fifo` (the first that does not fail) |
/// | `rewrite-corrupted` | repairs a child that was outvoted; off by default |
/// | `blkverify` | compares two children for a test; off by default |
///
/// @param listener receives events on a request's thread and must not block; events name children
///     by node name
public record QuorumOpener(Consumer<QuorumEvent> listener) implements Opener {
    @Override
    public Opening read(NodeOptions options) throws BlockException {
        boolean rewrites = options.bool("rewrite-corrupted", false);
        List<Edge> children = options.children("children", rewrites);
        QuorumOptions how = new QuorumOptions(
                (int) options.number("vote-threshold", 1, QuorumDevice.CHILDREN_MAX, children.size()),
                options.choice("read-pattern", QuorumOptions.ReadPattern.class, QuorumOptions.ReadPattern.QUORUM),
                rewrites,
                options.bool("blkverify", false));
        if (how.blkverify() && (children.size() != 2 || how.threshold() != 2)) {
            throw options.invalid(
                    "blkverify=on can only be set if there are exactly two files and vote-threshold is 2");
        }
        if (rewrites && how.readPattern() == QuorumOptions.ReadPattern.FIFO) {
            throw options.invalid("rewrite-corrupted=on cannot be used with read-pattern=fifo");
        }
        String name = options.common().nodeName();
        return () -> {
            List<QuorumChild> copies = new ArrayList<>();
            for (Edge child : children) {
                copies.add(new QuorumChild(child.nodeName(), child.gate()));
            }
            return new QuorumDevice(name, how, copies, listener);
        };
    }
}
