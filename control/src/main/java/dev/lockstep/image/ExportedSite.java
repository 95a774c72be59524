package dev.lockstep.image;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.quorum.state.ImageSite;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.raw.RawDevice;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Set;
import java.util.UUID;
import org.jspecify.annotations.Nullable;

/// The site that an NBD export offers: that of the local file or block device that holds its whole image. Two sites
/// are equal if they have the same file name.
///
/// @hidden
public final class ExportedSite implements ImageSite {
    /// The filters that only Lockstep itself inserts.
    private static final Set<String> IMPLICIT_FILTERS = Set.of("probed", "write-through", "mirror_top", "commit_top");

    private final Graph graph;
    private final Node storage;
    private final LocalSite local;

    /// False if a driver writes to the file when it closes.
    private final boolean hasTime;

    private ExportedSite(Graph graph, Node storage, boolean hasTime) {
        this.graph = graph;
        this.storage = storage;
        this.hasTime = hasTime;
        local = LocalSite.served(Path.of(storage.filename()).toAbsolutePath());
    }

    /// Returns the site of the image that an edge leads to at present, or null if it has none. It does not block.
    public static @Nullable ImageSite behind(Graph graph, Gate edge) {
        boolean hasTime = true;
        Node node = graph.target(edge);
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
        return node == null || !hasName || isReplicated(graph, node) ? null : new ExportedSite(graph, node, hasTime);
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
        return graph.nodes().stream().anyMatch(it -> it.driver().equals("replication") && graph.isAbove(it, storage));
    }

    @Override
    public Report inspect(boolean syncs) throws IOException {
        if (!ImageFiles.lostNames(graph, storage).isEmpty()) {
            // Whatever has the name now is not the exported image.
            return new Report(FileVersion.UNKNOWN, UUID.randomUUID().toString(), false);
        }
        Report report = local.inspect(syncs && hasTime);
        return hasTime ? report : new Report(report.version().withoutTime(), report.handle(), report.holdsState());
    }

    @Override
    public @Nullable BlockDevice readState() throws IOException {
        return local.readState();
    }

    @Override
    public BlockDevice openState(long bytes) throws IOException {
        return local.openState(bytes);
    }

    @Override
    public void deleteState() throws IOException {
        local.deleteState();
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof ExportedSite site && storage.filename().equals(site.storage.filename());
    }

    @Override
    public int hashCode() {
        return storage.filename().hashCode();
    }

    @Override
    public String toString() {
        return local.toString();
    }
}
