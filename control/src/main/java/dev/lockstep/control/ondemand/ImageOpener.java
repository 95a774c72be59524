package dev.lockstep.control.ondemand;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// Opens images with a server's settings, such that they close with their last user.
///
/// @param daemon the owner of the graph, if the server has a monitor or metrics
/// @param writesThrough whether each write is durable when it completes
public record ImageOpener(
        Graph graph, @Nullable Daemon daemon, Registry drivers, Inherited defaults, boolean writesThrough) {
    /// Prepares or rejects an open image before it has a client.
    interface Preparation {
        void applyTo(Node image) throws IOException;
    }

    ImageOpener readOnly() {
        return new ImageOpener(graph, daemon, drivers, defaults.withReadOnly(true), false);
    }

    Gate open(Options tree, Registry registry, Preparation preparation) throws IOException {
        try (OpenImage image = OpenImage.open(graph, tree, defaults, registry)) {
            preparation.applyTo(image.image());
            if (writesThrough) {
                image.writeThrough();
            }
            if (daemon != null) {
                image.options().forEach(daemon::describe);
            }
            return image.leaveToEdge(defaults.readOnly());
        }
    }

    /// Returns an image's options with a local file added.
    static Options withFile(Options image, Object path) {
        return image.with("file.driver", "file").with("file.filename", path.toString());
    }
}
