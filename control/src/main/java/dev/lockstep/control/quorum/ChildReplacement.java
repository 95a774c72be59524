package dev.lockstep.control.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.Progress;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.QuorumTree;
import java.io.IOException;
import java.nio.ByteBuffer;

/// Replaces a child of a quorum, after it has checked that the new child may be overwritten.
///
/// @param target the path, URI or `json:` name of the new child
/// @param force whether the new child may contain data
record ChildReplacement(
        Graph graph, Node node, QuorumDevice quorum, Registry drivers, ChildStatus old, String target, boolean force) {
    private static final int STEP_BYTES = 1 << 20;

    /// Runs the replacement. If it fails, a file that it has created is deleted.
    void run(Progress progress) throws IOException {
        boolean isSame = QuorumName.isSameChild(old.name(), target);
        if (!isSame && isChild()) {
            throw rejection("it is already a child of the quorum");
        }
        Options options = QuorumTree.child(target);
        NewFile file = new NewFile(target, options, Inherited.NOTHING);
        NewFile.Undoing undoing = file.createChildIfMissing();
        try {
            prepare(file, isSame, progress);
            quorum.replace(old.name(), QuorumEdge.beside(graph, node, drivers, options), progress);
        } catch (IOException e) {
            if (!isChild()) {
                undoing.run();
            }
            throw e;
        }
    }

    private boolean isChild() {
        return quorum.status().stream().anyMatch(child -> QuorumName.isSameChild(child.name(), target));
    }

    /// Checks the new child's contents, and gives a file the size of the quorum.
    private void prepare(NewFile file, boolean isSame, Progress progress) throws IOException {
        // The quorum may hold the lock of its own child.
        Options shared = file.tree().with("force-share", isSame ? "on" : "off");
        long bytes;
        try (OpenImage image = OpenImage.open(shared, Inherited.NOTHING.withReadOnly(isSame), drivers)) {
            Gate child = image.connect(isSame);
            bytes = child.size();
            if (!force && !isEmpty(child, progress)) {
                throw rejection("it contains data. Pass --force to overwrite it");
            }
        }
        if (bytes == quorum.size()) {
            return;
        }
        if (!file.isResizable()) {
            throw rejection("it has %d bytes, and the quorum has %d. Resize it first".formatted(bytes, quorum.size()));
        }
        try (OpenImage image = OpenImage.open(file.tree(), Inherited.NOTHING, drivers)) {
            image.connect(false).resize(quorum.size());
        }
    }

    private boolean isEmpty(Gate child, Progress progress) throws BlockException {
        ByteBuffer buffer = ByteBuffer.allocate(STEP_BYTES);
        ByteBuffer zeroes = ByteBuffer.allocate(STEP_BYTES);
        for (long offset = 0; offset < child.size(); ) {
            for (Extent extent : child.extents(offset, child.size() - offset)) {
                for (; extent.kind() == Extent.Kind.DATA && offset < extent.end(); offset += STEP_BYTES) {
                    progress.update(0, quorum.size());
                    int length = (int) Math.min(STEP_BYTES, extent.end() - offset);
                    child.read(offset, buffer.slice(0, length));
                    if (!buffer.equals(zeroes)) {
                        return false;
                    }
                }
                offset = extent.end();
            }
        }
        return true;
    }

    private IOException rejection(String reason) {
        return new IOException("cannot replace %s with %s: %s".formatted(old.name(), target, reason));
    }
}
