package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.Map;

/// The files, devices and exports that the creation of an image must not overwrite: those of its backing chain and of
/// the source of its data. Image locks do not protect them if they are closed, shared or remote. Not thread-safe.
///
/// @hidden
public final class NeededFiles {
    /// For each file, the image that needs it.
    private final Map<String, String> users = new LinkedHashMap<>();

    /// Adds every file of an open image and of its backing images.
    public NeededFiles add(Graph graph, Node image) {
        String user = image.filename().isEmpty() ? image.device().description() : image.filename();
        for (Node node : graph.nodes()) {
            if (node.children().isEmpty() && !node.filename().isEmpty() && graph.isAbove(image, node)) {
                users.putIfAbsent(node.filename(), user);
            }
        }
        return this;
    }

    /// Adds a backing image that need not exist yet, and its chain if it is a local file that opens.
    public void addUnchecked(ImageSpec backing) {
        users.putIfAbsent(backing.text(), backing.text());
        try {
            if (NewFile.pathOf(backing) != null) {
                try (OpenImage opened = OpenImage.open(
                        backing.tree().with("force-share", "on"),
                        Inherited.NOTHING.withReadOnly(true),
                        Drivers.forCopies(backing.objects()))) {
                    add(opened.graph(), opened.image());
                }
            }
        } catch (IOException | IllegalArgumentException _) {
            // The caller has not asked for a valid backing image.
        }
    }

    /// Fails if the storage of `target`, which is about to be overwritten, is needed.
    public void requireNoneIn(Graph graph, Node target) throws BlockException {
        for (String file : new NeededFiles().add(graph, target).users.keySet()) {
            for (Map.Entry<String, String> needed : users.entrySet()) {
                if (isSame(file, needed.getKey())) {
                    throw new BlockException(
                            Kind.INVALID,
                            ("cannot create the image: it would overwrite %s, which holds data of its source or backing"
                                            + " image %s. Choose another name for the image or its data file")
                                    .formatted(file, needed.getValue()));
                }
            }
        }
    }

    private static boolean isSame(String one, String other) {
        try {
            return one.equals(other) || FileCalls.call(() -> Files.isSameFile(Path.of(one), Path.of(other)));
        } catch (IOException | InvalidPathException _) {
            return false;
        }
    }
}
