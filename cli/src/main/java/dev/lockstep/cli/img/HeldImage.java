package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.image.ImageSpec;
import java.util.ArrayDeque;
import java.util.Deque;
import org.jspecify.annotations.Nullable;

/// Opens an image of a [DiskFormat] without its backing image, for inspection and checks.
final class HeldImage implements DiskFormat.Parts, AutoCloseable {
    private final ImageSpec spec;
    private final ContainerFile container;
    private final Inherited inherited;
    private final Deque<ContainerFile> extents = new ArrayDeque<>();

    /// @param spec the image as the user specified it
    /// @param inherited the flags with which `container` was opened
    HeldImage(ImageSpec spec, ContainerFile container, Inherited inherited) {
        this.spec = spec;
        this.container = container;
        this.inherited = inherited;
    }

    /// Opens the image.
    ///
    /// @throws BlockException with `UNSUPPORTED` if its format is not supported
    DiskFormat.Image open() throws BlockException {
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
        extents.push(ContainerFile.open(new ImageSpec(path, "raw", false), inherited));
        return extents.getFirst().gate();
    }

    /// Returns the disk usage of all its files in bytes, or -1 if one is not a file.
    long allocatedBytes() {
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
