package dev.lockstep.control.ondemand;

import dev.lockstep.block.graph.Node;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports.Peer;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// What [KeptOverlays] and [TemporaryOverlays] have in common.
///
/// @param template read-only; the overlays have its export name
/// @param limitBytes the space that each overlay may take
/// @param identifiesByAddress whether an address or a user identifies a client
public record OverlaySettings(Export template, ImageOpener opener, long limitBytes, boolean identifiesByAddress) {
    String exportName() {
        return template.name();
    }

    /// Returns the template's top node.
    public Node templateNode() {
        return Objects.requireNonNull(opener.graph().target(template.root()));
    }

    @Nullable
    ClientName identify(String requested, Peer peer) throws DiskSource.Rejection {
        return ClientName.of(exportName(), requested, peer, identifiesByAddress);
    }
}
