package dev.lockstep.control.quorum;

import dev.lockstep.block.Units;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.quorum.Progress;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/// Grows the disk that a quorum holds, as its clients see it.
///
/// @param layers the quorum's node, and then the formats and filters above it
record DiskGrowth(Graph graph, NodeCommands nodes, QuorumDevice quorum, List<Node> layers) {
    /// Returns a quorum's node, and then each node that has the previous one as its file.
    static List<Node> layersOf(Graph graph, Node quorum) {
        List<Node> layers = new ArrayList<>();
        Optional<Node> next = Optional.of(quorum);
        while (next.isPresent()) {
            layers.add(next.get());
            next = graph.nodes().stream()
                    .filter(it -> layers.getLast().equals(ChildOptions.child(graph, it, "file")))
                    .findFirst();
        }
        return layers;
    }

    /// Fails unless the disk can be given a size in bytes.
    void check(long bytes) throws IOException {
        if (graph.users(layers.getFirst()).isEmpty()) {
            // Nothing uses the quorum, so nothing shows its format.
            FormatGuess guess = FormatGuess.of(graph, layers.getFirst());
            if (guess.signature() != ImageFormat.RAW && guess.rule() != FormatGuess.Rule.NAMED_RAW) {
                throw new QmpException(
                        "cannot resize: the quorum seems to hold an image with a format. Pass that format with -f, or -f raw");
            }
        }
        long before = layers.getLast().device().size();
        if (bytes < before) {
            throw new QmpException("cannot resize: the disk already has %d bytes, and a quorum's disk cannot shrink"
                    .formatted(before));
        } else if (bytes > before && bytes % Units.SECTOR_BYTES != 0) {
            throw new QmpException("cannot resize: %d bytes are not a multiple of 512".formatted(bytes));
        }
        for (Node layer : layers) {
            nodes.requireFree(layer);
        }
    }

    void run(long bytes, Progress progress) throws IOException {
        Node top = layers.getLast();
        // Unlike LUKS, a format with tables grows its file only as it is written.
        boolean hasTables =
                layers.stream().map(Node::driver).anyMatch(it -> Formats.isFormat(it) && !it.equals("luks"));
        if (!hasTables) {
            quorum.prepareGrowth(quorum.size() + bytes - top.device().size(), progress);
        }
        nodes.resize(top, bytes);
        quorum.flush();
    }
}
