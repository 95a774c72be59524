package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.overlay.DurableStore;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Reads an image without its backing image, for inspection and checks.
///
/// @hidden
public final class HeldImage implements DiskFormat.Parts, AutoCloseable {
    private final ImageSpec spec;
    private final ContainerFile container;
    private final Inherited inherited;
    private final Deque<ContainerFile> extents = new ArrayDeque<>();

    /// Prepares to read the image in `container`.
    ///
    /// @param spec the image as the user specified it
    /// @param inherited the flags with which `container` was opened
    public HeldImage(ImageSpec spec, ContainerFile container, Inherited inherited) {
        this.spec = spec;
        this.container = container;
        this.inherited = inherited;
    }

    /// Reads the metadata, which needs no key. Returns null for a raw image.
    public @Nullable FormatFacts readFacts() throws BlockException {
        return switch (container.format()) {
            case "qcow2" -> QcowFacts.read(file());
            case "qed" -> QedFacts.read(file());
            case "luks" -> LuksFacts.read(file());
            case "overlay" -> new OverlayFacts(DurableStore.header(file()));
            case "raw" -> null;
            default -> {
                DiskFormat.Image image = open();
                yield new TableFacts(image.device().size(), image.facts());
            }
        };
    }

    /// Returns the names of the extents that have been opened.
    List<String> extentNames() {
        return extents.stream().map(ContainerFile::filename).toList();
    }

    /// Opens an image of a [DiskFormat].
    ///
    /// @throws BlockException with `UNSUPPORTED` if its format is not supported
    public DiskFormat.Image open() throws BlockException {
        DiskFormat format = Formats.find(container.format());
        if (format == null) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s is a %s image, which is not supported; pass -f raw to use the file's bytes as the disk"
                            .formatted(container.filename(), container.format()));
        }
        return format.open(this);
    }

    @Override
    public Gate file() {
        return container.gate();
    }

    @Override
    public String filename() {
        return container.filename();
    }

    @Override
    public String option(String name) {
        return spec.tree().find(name) instanceof Option.Text(String value) ? value : "";
    }

    @Override
    public boolean readOnly() {
        return inherited.readOnly();
    }

    @Override
    public @Nullable Gate backing(String name, String format) {
        return null;
    }

    @Override
    public Gate extent(String name) throws BlockException {
        String path = ImageName.asSaved(ImageName.relativeTo(container.filename(), name));
        spec.checkReference(path);
        extents.push(ContainerFile.open(new ImageSpec(path, "raw", false), inherited));
        return extents.getFirst().gate();
    }

    /// Returns the disk usage of all its files in bytes, or -1 if one is not a file.
    public long allocatedBytes() {
        long bytes = container.allocatedBytes();
        for (ContainerFile extent : extents) {
            long more = extent.allocatedBytes();
            bytes = bytes < 0 || more < 0 ? -1 : bytes + more;
        }
        return bytes;
    }

    @Override
    public void close() throws BlockException {
        while (!extents.isEmpty()) {
            extents.pop().close();
        }
    }
}
