package dev.lockstep.image;

import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.file.ImageSite.Report;
import dev.lockstep.block.file.ImageSite.Trait;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.raw.RawDevice;
import java.nio.file.Path;
import java.util.EnumSet;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the site that an NBD export offers: that of the local file or block device that holds its whole image.
public final class ExportedSite {

    /// The filters that only Lockstep itself inserts.
    private static final Set<String> IMPLICIT_FILTERS = Set.of("probed", "write-through", "mirror_top", "commit_top");

    private ExportedSite() {}

    /// Returns the site of the image that an edge leads to at present, or null if it has none. It does not block.
    ///
    /// @param isTransient whether the server exits when its clients have gone
    public static @Nullable ImageSite behind(Graph graph, Gate edge, boolean isTransient) {
        boolean hasTime = true;
        Node node = graph.target(edge);
        Set<Trait> traits = EnumSet.noneOf(Trait.class);
        if (isTransient) {
            traits.add(Trait.TRANSIENT);
        }
        if (node != null && EncryptionRule.isEncrypted(node)) {
            traits.add(Trait.ENCRYPTED);
        }
        while (node != null && !node.driver().matches("file|host_device")) {
            Gate below = node.children().getOrDefault("file", node.children().get("image"));
            if (below == null || !showsWholeImage(node, below)) {
                return null;
            }
            hasTime &= !Formats.isFormat(node.driver()) && !node.driver().equals("preallocate");
            node = graph.target(below);
        }
        boolean hasName =
                node != null && !node.filename().isEmpty() && !node.filename().startsWith("/dev/fdset/");
        return node == null || !hasName || isReplicated(graph, node) ? null : siteOf(graph, node, hasTime, traits);
    }

    /// @param hasTime false if a driver writes to the file when it closes
    /// @param traits those of the export, which are added to those of its storage
    private static ImageSite siteOf(Graph graph, Node storage, boolean hasTime, Set<Trait> traits) {
        return LocalSite.served(Path.of(storage.filename()).toAbsolutePath(), it -> {
            // Whatever has a lost name now is not the exported image.
            return ImageFiles.lostNames(graph, storage).isEmpty()
                    ? new Report(
                            hasTime ? it.version() : it.version().withoutTime(),
                            it.handle(),
                            Stream.concat(it.traits().stream(), traits.stream()).collect(Collectors.toSet()))
                    : Report.NOTHING;
        });
    }

    private static boolean showsWholeImage(Node node, Gate below) {
        return switch (node.bare()) {
            case RawDevice raw -> raw.size() == below.size();
            case Qcow2Device qcow2 -> !qcow2.isSnapshot();
            default ->
                Formats.isFormat(node.driver())
                        || Drivers.isFilter(node.driver())
                        || IMPLICIT_FILTERS.contains(node.driver());
        };
    }

    private static boolean isReplicated(Graph graph, Node storage) {
        return graph.above(storage).stream().anyMatch(it -> it.driver().equals("replication"));
    }
}
