package dev.lockstep.control.ondemand;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Extent;
import dev.lockstep.block.StoredNames;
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
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewOverlayImage.Below;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.TemplateExtension;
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

/// Identifies the template of kept overlays, which store the record as a [TemplateExtension].
///
/// A template is identified by the checksum of its whole content, so it may be moved, copied and touched. One that
/// includes a file on a web server is identified by its name, and the overlay's driver checks that file's version.
///
/// @param newOverlay has the template's size, name and format
/// @param nameWithoutWindow the name that earlier releases have stored with a monitor, which omits `-P` and `-o`
record TemplateRecord(CreateOptions newOverlay, String nameWithoutWindow, String version, String checksum) {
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
                    TemplateExtension stored = TemplateExtension.of(Qcow2Device.header(new Gate(file)));
                    if (stored.version().equals(version) && stored.isOfSize(template.size())) {
                        return new TemplateRecord(newOverlay, withoutWindow, version, stored.checksum());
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

    private boolean isNamedBy(Node overlay, String backing, TemplateExtension stored) {
        // Earlier releases have stored a URL with its credentials.
        String found = StoredNames.of(ImageName.relativeTo(overlay.filename(), backing));
        boolean isRecorded = stored.name().equals(backing);
        if (isRecorded && NeededFiles.isSameFile(found, nameWithoutWindow)) {
            // Only the size shows whether the overlay was created on the whole disk or on a part of it.
            return overlay.bare().size() == newOverlay.size();
        }
        return NeededFiles.isSameFile(found, Objects.requireNonNull(newOverlay.backingFile()));
    }

    /// Fails if an overlay belongs to another template. Otherwise stores this record and the template's name in it.
    void checkAndStore(Graph graph, Node overlay) throws IOException {
        Qcow2Device qcow2 = (Qcow2Device) overlay.bare();
        TemplateExtension stored = TemplateExtension.of(qcow2.header());
        String name = Objects.requireNonNull(newOverlay.backingFile());
        String backing = Objects.requireNonNullElse(qcow2.header().backingFile(), "");
        boolean hasChecksums = !checksum.isEmpty()
                && !stored.checksum().isEmpty()
                && stored.name().equals(backing);
        if (hasChecksums ? !checksum.equals(stored.checksum()) : !isNamedBy(overlay, backing, stored)) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    ("%s is based on %s. Serve that template again, or move the overlay out of its directory to give"
                                    + " the client an empty one")
                            .formatted(
                                    overlay.filename(),
                                    backing.equals(name) ? "earlier contents of " + name : "'" + backing + "'"));
        }
        var current = new TemplateExtension(version, checksum, name);
        if (!current.equals(stored) || !OverlayRecords.HOST.lists(Referrer.of(graph, overlay), name)) {
            OverlayRecords.changeBacking(graph, overlay, name, newOverlay.backingFormat());
            qcow2.storeExtension(current.encode());
        }
    }
}
