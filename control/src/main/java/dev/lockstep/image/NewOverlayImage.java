package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qed.QedCreator;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Objects;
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
        /// @deprecated ignores options that change what the node shows, such as an offset; pass a `json:` name to the
        /// constructor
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
        createFile(file);
        try (OpenImage opened = OpenImage.open(file, Inherited.NOTHING, Drivers.all())) {
            Gate gate = opened.connect(false);
            String name = below == null ? null : below.file();
            String nameFormat = below == null ? null : below.format();
            switch (format) {
                case "qcow2" -> {
                    CreateOptions plain = CreateOptions.of(bytes);
                    CreateOptions options = below == null ? plain : plain.withBacking(below.file(), below.format());
                    System.out.println(FormattingLine.of(opened.image().filename(), options, null, null));
                    Qcow2Creator.create(gate, null, options);
                }
                case "qed" ->
                    QedCreator.create(
                            gate,
                            new dev.lockstep.block.qed.CreateOptions(
                                    bytes,
                                    dev.lockstep.block.qed.CreateOptions.CLUSTER_SIZE_DEFAULT,
                                    dev.lockstep.block.qed.CreateOptions.TABLE_SIZE_DEFAULT,
                                    name,
                                    nameFormat));
                case "raw" -> {
                    boolean _ = FreshFile.empty(gate, 0);
                    FreshFile.setLength(gate, bytes);
                }
                default ->
                    new OneFileImage(gate, opened.image().filename())
                            .create(
                                    Objects.requireNonNull(other),
                                    bytes,
                                    format.equals("vpc") ? Map.of("force_size", "on") : Map.of());
            }
        }
    }

    private static void createFile(Options file) throws IOException {
        if (StoredFile.is(file)) {
            StoredFile.createIfMissing(file, UserObjects.NONE);
            return;
        }
        if (!(file.find("filename") instanceof Text(String name)) || Files.exists(Path.of(name))) {
            return;
        }
        try {
            Path _ = Files.createFile(Path.of(name));
        } catch (IOException e) {
            throw new IOException("cannot make %s: %s".formatted(name, FileErrors.reason(e)), e);
        }
    }
}
