package dev.lockstep.control.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.QcowFacts;
import java.io.File;
import java.io.IOException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
/// Finds out which of a disk's files other images or the server's start command depend on.

final class OldImages {
    private final DiskServer server;
    private final List<Node> chain;
    private final List<String> files;
    private final List<String> nodes;
    private final Set<String> withSnapshots = new HashSet<>();

    /// @param chain the disk's images before an operation
    OldImages(DiskServer server, List<Node> chain) throws IOException {
        this.server = server;
        this.chain = chain;
        files = server.files(chain);
        nodes = chain.stream().flatMap(server::parts).map(Node::name).toList();
        for (Node image : chain) {
            if (image.bare() instanceof Qcow2Device qcow2
                    && !QcowFacts.of(qcow2).snapshots().isEmpty()) {
                withSnapshots.add(server.name(image));
            }
        }
    }

    int ownOverlays() throws IOException {
        if (chain.size() > 1) {
            throw new IOException(
                    "%s may be a template that other disks share. To overwrite it, pass it as --base; to leave it unchanged, use `lockstep disk pull`"
                            .formatted(server.name(chain.get(1))));
        }
        return 0;
    }

    /// Returns another image in the disk's directories that depends on a file, or null.
    @Nullable
    String otherUser(String file) {
        NeededFiles needed = new NeededFiles();
        files.stream()
                .flatMap(it -> Stream.ofNullable(new File(it).getParentFile()))
                .distinct()
                .flatMap(it -> Stream.ofNullable(it.listFiles(File::isFile)).flatMap(Stream::of))
                .map(File::getPath)
                .filter(other -> files.stream().noneMatch(it -> DiskServer.isSame(it, other)))
                .forEach(other -> needed.addUnchecked(new ImageSpec(other, null, false)));
        return needed.userOf(file);
    }

    /// Closes and reports the files that the disk no longer uses.
    void release(List<Node> after, DiskOperation operation) throws IOException {
        for (String name : nodes) {
            Node old = server.graph().node(name);
            try {
                if (old != null && server.graph().users(old).isEmpty()) {
                    server.graph().remove(old);
                }
            } catch (BlockException e) {
                operation.note("An old image has failed to close: " + e.getMessage());
            }
        }
        List<String> kept = server.files(after);
        for (String file : files) {
            if (kept.stream().noneMatch(it -> DiskServer.isSame(it, file))) {
                operation.note((withSnapshots.contains(file)
                                ? "The internal snapshots of %s are not copied."
                                : "The disk no longer uses %s.")
                        .formatted(file));
            }
        }
    }
}
