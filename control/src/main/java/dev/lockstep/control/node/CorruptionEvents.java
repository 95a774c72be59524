package dev.lockstep.control.node;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;

/// Emits `BLOCK_IMAGE_CORRUPTED` the first time that a node finds its image's metadata corrupt.
@SuppressWarnings("InvalidBlockTag")
public record CorruptionEvents(QmpServer monitor, Names names) {
    public static final String CORRUPTED = "BLOCK_IMAGE_CORRUPTED";

    /// Starts to watch a node. A node that does not have an image format never reports anything.
    public void watch(Node node) {
        Gate file = node.children().get("file");
        if (file != null) {
            // The caller is a request, which may hold the format's locks or run on an event loop.
            file.onCorruption(message -> Thread.startVirtualThread(() -> emit(node, message)));
        }
    }

    private void emit(Node node, String message) {
        monitor.event(
                CORRUPTED,
                Json.object()
                        .put("device", names.holder(node).orElse(""))
                        .put("node-name", node.name())
                        .put("msg", message)
                        .put("fatal", !node.device().capabilities().readOnly()));
    }
}
