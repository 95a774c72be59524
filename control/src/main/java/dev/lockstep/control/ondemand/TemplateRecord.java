package dev.lockstep.control.ondemand;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Referrer;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;

/// Identifies the template of kept overlays, which store the record in a header extension.
///
/// A template is identified by the checksum of its whole content, so it may be moved, copied and touched. One that
/// includes a file on a web server is identified by its name, and the overlay's driver checks that file's version.
///
/// @param newOverlay has the template's size, name and format
/// @param nameWithoutWindow the name that earlier releases have stored with a monitor, which omits `-P` and `-o`
/// @param version changes with the template's files, and only saves computing the checksum again; empty if unknown
/// @param checksum `SIZE:SHA256`, or empty for a template on a web server
/// @hidden
public record TemplateRecord(CreateOptions newOverlay, String nameWithoutWindow, String version, String checksum) {
    /// The type of the header extension, whose text is `VERSION CHECKSUM NAME`.
    private static final int EXTENSION = 0x4c53544d;

    private static final int BLOCK_BYTES = 1 << 20;

    /// Describes a template, which is the only image in its graph.
    ///
    /// @param directory has the overlays, of which one may know the checksum
    static TemplateRecord of(OpenImage image, Gate template, Path directory) throws IOException {
        Node top = Objects.requireNonNull(image.graph().target(template));
        Map<Node, Options> options = new HashMap<>(image.options());
        Below name = name(image, top, options);
        options.keySet().removeIf(node -> node.equals(top) && !node.equals(image.image()));
        String withoutWindow = name(image, top, options).file();
        CreateOptions newOverlay = CreateOptions.of(template.size()).withBacking(name.file(), name.format());
        newOverlay.check();
        if (image.graph().nodes().stream().anyMatch(it -> it.driver().startsWith("http"))) {
            return new TemplateRecord(newOverlay, withoutWindow, "", "");
        }
        List<String> files = image.graph().nodes().stream()
                .filter(it -> it.children().isEmpty())
                .map(it -> it.bare() instanceof FileDevice file
                        ? Objects.requireNonNullElse(ImageFiles.version(file), "")
                        : "")
                .toList();
        if (files.contains("")) {
            return new TemplateRecord(newOverlay, withoutWindow, "", checksum(template));
        }
        String version = UUID.nameUUIDFromBytes((name.file() + name.format() + files).getBytes(UTF_8))
                .toString();
        try (DirectoryStream<Path> overlays = Files.newDirectoryStream(directory, "*.qcow2")) {
            for (Path overlay : overlays) {
                try (FileDevice file = FileDevice.open(FileOptions.of(overlay).sharedWithWriters())) {
                    List<String> stored = stored(Qcow2Device.header(new Gate(file)));
                    if (stored.getFirst().equals(version) && isOfSize(stored.get(1), template.size())) {
                        return new TemplateRecord(newOverlay, withoutWindow, version, stored.get(1));
                    }
                } catch (BlockException _) {
                    // A damaged overlay fails only its own client.
                }
            }
        }
        return new TemplateRecord(newOverlay, withoutWindow, version, checksum(template));
    }

    private static Below name(OpenImage image, Node top, Map<Node, Options> options) throws BlockException {
        return new NodeNames(image.graph(), it -> options.getOrDefault(it, Options.EMPTY), true).asBacking(top);
    }

    private static boolean isOfSize(String checksum, long bytes) {
        return checksum.startsWith(bytes + ":");
    }

    /// Fails if an image is a kept overlay that names a whole disk as its backing file, but was created on a part of
    /// it.
    public static void requireWholeBacking(Node image) throws BlockException {
        Gate backing = image.children().get("backing");
        if (backing == null || !(image.bare() instanceof Qcow2Device qcow2)) {
            return;
        }
        List<String> stored = stored(qcow2.header());
        boolean isWhole =
                stored.get(1).isEmpty() ? qcow2.size() >= backing.size() : isOfSize(stored.get(1), backing.size());
        if (!isWhole && stored.get(2).equals(qcow2.header().backingFile())) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("%s was created on a template of another size than its backing file, such as a partition of it."
                                    + " To correct that name, serve the template with --keep-overlays and the same -P"
                                    + " or -o as before, and connect the overlay's client once")
                            .formatted(image.filename()));
        }
    }

    /// Covers the size and the blocks that are not zero, so it depends neither on the format nor on holes.
    /// A CRC would miss every change of a block that ends in its own CRC, as ext4's superblock does.
    private static String checksum(Gate template) throws BlockException {
        MessageDigest sum = Digests.sha256();
        ByteBuffer block = ByteBuffer.allocateDirect(BLOCK_BYTES);
        for (long at = 0; at < template.size(); at += BLOCK_BYTES) {
            int length = (int) Math.min(BLOCK_BYTES, template.size() - at);
            Extent first = template.extents(at, length).getFirst();
            if (first.kind() == Extent.Kind.DATA || first.length() < length) {
                template.read(at, block.clear().limit(length));
                if (!Zeroes.fill(block.flip())) {
                    sum.update(ByteBuffer.allocate(Long.BYTES).putLong(0, at));
                    sum.update(block);
                }
            }
        }
        return template.size() + ":" + HexFormat.of().formatHex(sum.digest());
    }

    /// Returns the three fields of an overlay's record, which are empty if it has none.
    private static List<String> stored(Header header) {
        return header.unknownExtensions().stream()
                .filter(it -> it.type() == EXTENSION)
                .map(it -> List.of(UTF_8.decode(it.data()).toString().split(" ", 3)))
                .filter(fields -> fields.size() == 3)
                .findFirst()
                .orElse(List.of("", "", ""));
    }

    /// Returns whether an overlay is among the [OverlayRecords] of its template, which keep that unchanged.
    private static boolean isListed(Graph graph, Node overlay, String template) {
        Header header = ((Qcow2Device) overlay.bare()).header();
        return OverlayRecords.HOST.lists(Referrer.of(graph, overlay, header), template);
    }

    private boolean isNamedBy(Node overlay, String backing, List<String> stored) {
        String found = ImageName.relativeTo(overlay.filename(), backing);
        boolean isRecorded = stored.get(2).equals(backing);
        if (isRecorded && NeededFiles.isSameFile(found, nameWithoutWindow)) {
            // Only the size shows whether the overlay was created on the whole disk or on a part of it.
            return overlay.bare().size() == newOverlay.size();
        }
        return NeededFiles.isSameFile(found, Objects.requireNonNull(newOverlay.backingFile()));
    }

    /// Fails if an overlay belongs to another template. Otherwise stores this record and the template's name in it.
    void checkAndStore(Graph graph, Node overlay) throws IOException {
        Qcow2Device qcow2 = (Qcow2Device) overlay.bare();
        List<String> stored = stored(qcow2.header());
        String name = Objects.requireNonNull(newOverlay.backingFile());
        String backing = Objects.requireNonNullElse(qcow2.header().backingFile(), "");
        // A rebase changes the backing file's name, and so ends the record.
        boolean hasChecksums =
                !checksum.isEmpty() && !stored.get(1).isEmpty() && stored.get(2).equals(backing);
        if (hasChecksums ? !checksum.equals(stored.get(1)) : !isNamedBy(overlay, backing, stored)) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("%s is based on %s. Serve that template again, or move the overlay out of its directory to give"
                                    + " the client an empty one")
                            .formatted(
                                    overlay.filename(),
                                    backing.equals(name) ? "earlier contents of " + name : "'" + backing + "'"));
        }
        List<String> current = List.of(version, checksum, name);
        if (!current.equals(stored) || !isListed(graph, overlay, name)) {
            OverlayRecords.changeBacking(graph, overlay, name, newOverlay.backingFormat());
            qcow2.storeExtension(new UnknownExtension(EXTENSION, UTF_8.encode(String.join(" ", current))));
        }
    }
}
