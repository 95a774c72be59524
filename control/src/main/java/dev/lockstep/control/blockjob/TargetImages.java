package dev.lockstep.control.blockjob;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.ImageChain;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.control.snapshot.SnapshotCommands.NewImageMode;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Creates and opens the targets of `drive-mirror` and `drive-backup`. They close with their last user.
record TargetImages(Names names, NodeCommands nodes, TargetRules rules) {
    /// Protocols that QEMU also accepts as a format, meaning raw.
    private static final Set<String> PROTOCOLS = Set.of("file", "host_device", "nbd", "gluster", "rbd");

    /// The arguments that locate a target.
    record Place(
            String target,
            @Nullable String format,
            @Argument(otherwise = "\"absolute-paths\"") NewImageMode mode) {}

    /// The target of a job.
    ///
    /// @param completion attaches its backing image at the end
    /// @param isNew whether the command has created the image
    record Target(Node node, MirrorOptions.Completion completion, boolean isNew) {
        Target(Node node, boolean isNew) {
            this(node, (_, complete) -> complete, isNew);
        }
    }

    /// Finds the target for a disk, or opens it.
    interface Maker {
        Target of(Node disk, Sync sync) throws IOException;
    }

    /// The backing image of a node's image, or null.
    static @Nullable Node below(Graph graph, Node source) {
        return ImageChain.below(graph, ImageChain.of(graph, source).imageAt(source));
    }

    /// Opens a target, creating it first if the mode asks for that.
    ///
    /// @param source the disk to copy
    /// @param alone whether to attach the backing image only on completion
    /// @param name the node name; null to generate one
    Target open(Node source, Sync sync, Place place, TargetConsent consent, boolean alone, @Nullable String name)
            throws IOException {
        if (name != null && names.graph().node(name) != null) {
            throw new QmpException("Duplicate nodes with node-name='%s'".formatted(name));
        }
        Node below = switch (sync) {
            case FULL, ALLOCATED -> null;
            case TOP -> below(names.graph(), source);
            case NONE -> source;
        };
        boolean made = place.mode() == NewImageMode.ABSOLUTE_PATHS;
        Options file = ImageText.parse(place.target());
        String format = place.format() != null && PROTOCOLS.contains(place.format()) ? "raw" : place.format();
        if (made) {
            format = format == null ? NewOverlayImage.formatOf(names.graph(), source) : format;
            file = rules.create(source, file, format, below, consent);
        } else if (format == null) {
            format = NewOverlayImage.formatOf(file);
        }
        Options options = file;
        for (var policy : nodes.policies(source).values().entrySet()) {
            options = options.with(policy.getKey(), policy.getValue());
        }
        options = options.with("node-name", name == null ? names.graph().freshName() : name);
        if (format.equals("raw") || format.equals("luks")) {
            // A target whose format was probed stays guarded against writes that would change the result.
            options = place.format() == null && !made ? options : options.with("driver", format);
            return new Target(open(options, source), made);
        }
        options = options.with("driver", format);
        Options without = options.with("backing", new Option.Nothing());
        Options whole = !made ? options : below == null ? without : options.with("backing", below.name());
        // For a full copy, an existing image keeps its backing image, so that zeroes are written over it.
        Target target = alone && (made ? below != null : sync != Sync.FULL)
                ? new Target(open(without, source), (change, node) -> nodes.reopen(change, node, without, whole), made)
                : new Target(open(whole, source), made);
        if (sync == Sync.NONE) {
            // A fleecing image expects its base to be written, even if that has no writer yet.
            List<String> _ = BaseRule.release(nodes.nodeNames().asChild(source), List.of(rules.locate(target.node())));
        }
        return target;
    }

    private Node open(Options options, Node source) throws IOException {
        Node opened = nodes.open(options);
        try {
            names.exports().requireForeign(opened, source);
        } catch (IOException e) {
            names.graph().remove(opened);
            throw e;
        }
        names.graph().leaveToUsers(opened);
        return opened;
    }
}
