package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.FormatGuess;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import org.jspecify.annotations.Nullable;

/// The file that contains an image, opened without a format driver. This allows inspecting an image
/// whose backing file is missing, and repairing a corrupt one.
///
/// @param format the specified or detected format
/// @param filename the file name as given, or empty if it is not a file
public record ContainerFile(String format, String filename, Opened opened, Graph graph, Gate gate)
        implements AutoCloseable {

    /// Opens the file of an image.
    ///
    /// @param inherited the flags to open it with
    public static ContainerFile open(ImageSpec spec, Inherited inherited) throws BlockException {
        return open(spec, inherited, FormatGuess::require);
    }

    /// Chooses the format of an image for which none is specified.
    @FunctionalInterface
    public interface Choice {
        ImageFormat format(FormatGuess guess) throws BlockException;
    }

    /// Opens the file of an image. Only a caller that reads nothing but the header may accept a format in doubt.
    public static ContainerFile open(ImageSpec spec, Inherited inherited, Choice choice) throws BlockException {
        Options tree = inherited.readOnly() ? QuorumTree.withoutRepairs(NewFile.tree(spec)) : NewFile.tree(spec);
        String driver = tree.find("driver") instanceof Option.Text(String name) ? name : "";
        boolean formatted = driver.isEmpty() || Formats.isFormat(driver);
        Options held = formatted && tree.find("file") instanceof Options file ? file : tree;
        QuorumTree.requireOneLayout(tree, inherited, Drivers.forCopies(spec.objects()));
        Graph graph = new Graph();
        Opened opened = Drivers.forCopies(spec.objects()).open(graph, held, inherited);
        Gate gate = graph.connect(opened.root(), inherited.readOnly());
        ContainerFile container = new ContainerFile(driver, opened.root().filename(), opened, graph, gate);
        if (!driver.isEmpty()) {
            return formatted ? container : container.as("raw");
        }
        ContainerFile probed = container.probed(choice);
        if (!probed.format.equals("raw") || tree.without("file").isEmpty()) {
            return probed;
        }
        // Options such as `offset` belong to the raw node, which has not been opened.
        probed.close();
        return open(spec.with("driver", "raw"), inherited);
    }

    private ContainerFile as(String name) {
        return new ContainerFile(name, filename, opened, graph, gate);
    }

    private ContainerFile probed(Choice choice) throws BlockException {
        boolean done = false;
        try {
            ContainerFile known =
                    as(choice.format(FormatGuess.of(graph, opened.root())).label());
            done = true;
            return known;
        } finally {
            if (!done) {
                close();
            }
        }
    }

    /// Describes the image in this file for the policy on the names that it contains.
    public Referrer referrer(@Nullable FormatFacts facts) {
        return Referrer.of(graph, opened.root(), facts instanceof QcowFacts qcow ? qcow.header() : null);
    }

    /// Returns the file's disk usage in bytes, or -1 if it is not a file.
    long allocatedBytes() {
        @Nullable Node node = opened.root();
        while (node != null && node.children().containsKey("file")) {
            node = graph.target(node.children().get("file"));
        }
        return switch (node == null ? null : node.device()) {
            case FileDevice file -> file.allocatedBytes();
            case LibraryDevice file -> file.allocatedBytes();
            case null, default -> -1;
        };
    }

    /// Flushes a writable file, and closes it.
    @Override
    public void close() throws BlockException {
        try (opened) {
            try {
                if (!gate.capabilities().readOnly()) {
                    gate.flush();
                }
            } finally {
                graph.disconnect(gate);
            }
        }
    }
}
