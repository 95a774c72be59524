package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Makes images that take the writes to a disk that is in use, or a copy of it.
public final class NewOverlayImage {
    private NewOverlayImage() {}

    /// What an image says of what lies below it.
    ///
    /// @param file its name, which does not depend on where the image lies
    public record Below(String file, String format) {
        /// A node of a graph.
        ///
        /// @throws BlockException if no name leads to it
        /// @deprecated ignores options that change the content, such as an offset
        @Deprecated
        public static Below of(Graph graph, Node node) throws BlockException {
            String name = node.filename();
            if (name.isEmpty()) {
                throw new BlockException(
                        Kind.INVALID,
                        "node '%s' has no file name that an image could tell: make the overlay first, and take it as it is (mode=existing)"
                                .formatted(node.name()));
            }
            return new Below(
                    ImageName.hasProtocol(name)
                            ? name
                            : Path.of(name).toAbsolutePath().toString(),
                    formatOf(graph, node));
        }
    }

    /// The format of a node's image, looked for below filters.
    public static String formatOf(Graph graph, Node node) {
        Gate file = node.children().get("file");
        Node below = file == null ? null : graph.target(file);
        if (Formats.isFormat(node.driver())) {
            return node.driver();
        }
        return below == null || node.driver().equals("raw") ? "raw" : formatOf(graph, below);
    }

    /// The format that an image has, as far as its first bytes tell.
    ///
    /// @param image how it is opened: its `file`
    public static String formatOf(Options image) throws IOException {
        try (OpenImage opened = OpenImage.open(file(image), Inherited.NOTHING, Drivers.all())) {
            Gate gate = opened.connect(true);
            byte[] head = new byte[(int) Math.min(ImageFormat.PROBE_BYTES, gate.size())];
            gate.read(0, ByteBuffer.wrap(head));
            return ImageFormat.of(head).label();
        }
    }

    private static Options file(Options image) {
        return image.find("file") instanceof Options found ? found : image;
    }

    /// Makes an empty image, in place of what its file held.
    ///
    /// @param image how it is opened: its `file`
    /// @param below what lies below it; null for nothing
    /// @throws BlockException if there are no such images
    public static void make(Options image, String format, long bytes, @Nullable Below below) throws IOException {
        DiskFormat other = Formats.find(format);
        boolean alone = other != null || format.equals("raw");
        if (!(format.equals("qcow2") || format.equals("qed") || (alone && below == null))) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    below == null
                            ? "no image of the format '%s' is made here: make it first, and take it as it is (mode=existing)"
                                    .formatted(format)
                            : "an overlay is a qcow2 or a qed image, not one of the format '%s'".formatted(format));
        }
        Options file = file(image);
        String name = file.find("filename") instanceof Text(String given) ? given : "json:" + JsonOptions.text(file);
        Options options = Options.EMPTY.with("size", new Option.Whole(bytes));
        if (below != null) {
            options = options.with("backing_file", below.file()).with("backing_fmt", below.format());
        }
        if (format.equals("vpc")) {
            // The copy of a disk must have its exact size, whatever the VHD geometry allows.
            options = options.with("force_size", "on");
        }
        NewImage made = NewImage.of(format, options, new NewImage.Unchecked(name, UserObjects.NONE));
        if (format.equals("qcow2")) {
            System.out.println(made.announcement(name));
        }
        NewFile.Undoing _ = new NewFile(name, file, Inherited.NOTHING).create(made);
    }
}
