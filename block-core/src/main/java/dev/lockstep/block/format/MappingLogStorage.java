package dev.lockstep.block.format;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// The files and exports that hold the unflushed data to which a [MappingLog] refers.
///
/// A local file keeps that data for as long as this host runs. A server may lose it in a power cut of its own, and a
/// replay would then map clusters without data. An export therefore counts only if it identifies its server process.
///
/// @param dataFile holds the guest's data, unless the image's file does
record MappingLogStorage(Gate image, @Nullable Gate dataFile) {
    private static final Duration INSPECTION_TIMEOUT = Duration.ofSeconds(3);

    /// Returns the sites of the connected exports, which differ after a reconnect. It does not block.
    List<ImageSite> exports() {
        List<ImageSite> sites = new ArrayList<>();
        for (Gate leaf : leaves()) {
            ImageSite site = siteOf(leaf);
            if (site != null) {
                sites.add(site);
            }
        }
        return sites;
    }

    /// Returns a hash of each connected export's file and server process. It may block.
    ///
    /// @return null if some storage could lose unflushed data unnoticed
    @Nullable
    Set<Long> servers() throws IOException {
        Set<Long> servers = new HashSet<>();
        for (Gate leaf : leaves()) {
            if (isLocalFile(leaf.node())) {
                continue;
            }
            String handle = handleOf(siteOf(leaf));
            if (handle.isEmpty()) {
                return null;
            }
            servers.add(MappingLogSite.hash(handle));
        }
        return servers;
    }

    private static boolean isLocalFile(@Nullable Node node) throws IOException {
        return node != null && MappingLogSite.isFile(node) && !MappingLogSite.isOnFuse(Path.of(node.filename()));
    }

    private static @Nullable ImageSite siteOf(Gate leaf) {
        Node node = leaf.node();
        return node != null && node.bare() instanceof ImageSite.Provider export ? export.site() : null;
    }

    /// Returns an empty string if there is no site, no reply in time, or a server that would exit after a kill of this
    /// process. The log could then never be replayed.
    private static String handleOf(@Nullable ImageSite site) {
        AtomicReference<String> handle = new AtomicReference<>("");
        if (site != null) {
            boolean _ = FileCalls.testWithin(handle, INSPECTION_TIMEOUT, () -> {
                try {
                    ImageSite.Report report = site.inspect(false);
                    handle.set(report.has(ImageSite.Trait.TRANSIENT) ? "" : report.handle());
                    return true;
                } catch (IOException _) {
                    return false;
                }
            });
        }
        return String.valueOf(handle.get());
    }

    private List<Gate> leaves() {
        List<Gate> leaves = new ArrayList<>();
        addLeaves(image, leaves);
        if (dataFile != null) {
            addLeaves(dataFile, leaves);
        }
        return leaves;
    }

    /// Omits a disconnected export, because a quorum marks the writes that such a child may lack.
    private static void addLeaves(Gate gate, List<Gate> leaves) {
        Node node = gate.node();
        if (node != null && !node.children().isEmpty()) {
            node.children().values().forEach(child -> addLeaves(child, leaves));
        } else if (node == null || !isDisconnected(node)) {
            leaves.add(gate);
        }
    }

    private static boolean isDisconnected(Node node) {
        return node.bare() instanceof Abortable export && export.disconnection() != null;
    }
}
