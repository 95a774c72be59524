package dev.lockstep.control;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.SnapshotCommands.NewImageMode;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Opens the images that `drive-mirror` and `drive-backup` copy to. They close with their last
/// user.
record TargetImages(Names names, NodeCommands nodes) {
    /// What QEMU takes for a format too: the bytes as they are.
    private static final Set<String> PROTOCOLS = Set.of("file", "host_device", "nbd", "gluster", "rbd");

    /// Where a copy goes.
    record Place(
            @Argument("The image to copy to, by its file name.")
            String target,

            @Argument("Its format; that of the disk for a new one, else what its file says.") @Nullable
            String format,

            @Argument(
                    value = "`existing` takes the image that is there; else it is made, in place of what is there.",
                    otherwise = "\"absolute-paths\"")
            NewImageMode mode) {}

    /// What a disk is copied to.
    ///
    /// @param completion puts below it what it is to have there in the end
    record Target(Node node, MirrorOptions.Completion completion) {}

    /// Finds the target for a disk, or opens it.
    interface Maker {
        Target of(Node disk, Sync sync) throws IOException;
    }

    /// The image below a node's own, or null.
    @Nullable
    Node below(Node source) {
        Gate backing = source.children().get("backing");
        Gate file = source.children().get("file");
        Gate edge = backing != null || source.bare() instanceof Layer ? backing : file;
        Node found = edge == null ? null : names.graph().target(edge);
        return found == null || edge == backing ? found : below(found);
    }

    /// Opens the target of a copy.
    ///
    /// @param source the disk
    /// @param alone whether there is to be no image below it yet
    /// @param name what its node is called; null for a name that nobody chose
    Target open(Node source, Sync sync, Place place, boolean alone, @Nullable String name) throws IOException {
        if (name != null && names.graph().node(name) != null) {
            throw new QmpException("Duplicate nodes with node-name='%s'".formatted(name));
        }
        Node below = switch (sync) {
            case FULL -> null;
            case TOP -> below(source);
            case NONE -> source;
        };
        boolean made = place.mode() == NewImageMode.ABSOLUTE_PATHS;
        Options file = ImageText.parse(place.target());
        String format = place.format() != null && PROTOCOLS.contains(place.format()) ? "raw" : place.format();
        if (made) {
            format = format == null ? NewOverlayImage.formatOf(names.graph(), source) : format;
            NewOverlayImage.make(
                    file,
                    format,
                    source.device().size(),
                    below == null ? null : nodes.nodeNames().asBacking(below));
        } else if (format == null) {
            format = NewOverlayImage.formatOf(file);
        }
        Options options = file;
        for (var policy : nodes.policies(source).values().entrySet()) {
            options = options.with(policy.getKey(), policy.getValue());
        }
        options = options.with("node-name", name == null ? names.graph().freshName() : name);
        if (format.equals("raw")) {
            // What a guest writes to one whose format nobody has told must not change that.
            options = place.format() == null && !made ? options : options.with("driver", format);
            return new Target(open(options), (_, node) -> node);
        }
        options = options.with("driver", format);
        Options without = options.with("backing", new Option.Nothing());
        Options whole = !made ? options : below == null ? without : options.with("backing", below.name());
        // Zeroes are written where an image that was there before has something below it.
        return alone && (made || sync != Sync.FULL)
                ? new Target(open(without), (change, node) -> nodes.reopen(change, node, without, whole))
                : new Target(open(whole), (_, node) -> node);
    }

    private Node open(Options options) throws BlockException {
        Node opened = nodes.open(options);
        names.graph().leaveToUsers(opened);
        return opened;
    }
}
