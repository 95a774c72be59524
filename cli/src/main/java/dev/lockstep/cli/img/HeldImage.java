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

/// An image of a [DiskFormat] that is open without what lies below it, to be asked about itself.
final class HeldImage implements DiskFormat.Parts, AutoCloseable {
    private final ImageSpec spec;
    private final Holder holder;
    private final Inherited inherited;
    private final Deque<Holder> extents = new ArrayDeque<>();

    /// @param spec what its user said
    /// @param inherited how the holder was opened
    HeldImage(ImageSpec spec, Holder holder, Inherited inherited) {
        this.spec = spec;
        this.holder = holder;
        this.inherited = inherited;
    }

    /// Opens it.
    ///
    /// @throws BlockException with `UNSUPPORTED` if its format is not known
    DiskFormat.Image open() throws BlockException {
        DiskFormat format = Formats.find(holder.format());
        if (format == null) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s is a %s image, which is not supported; pass -f raw to use the file's bytes as the disk"
                            .formatted(holder.filename(), holder.format()));
        }
        return format.open(this);
    }

    @Override
    public Gate file() {
        return holder.gate();
    }

    @Override
    public String filename() {
        return holder.filename();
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
        String path = ImageName.asSaved(ImageName.relativeTo(holder.filename(), name));
        extents.push(Holder.open(new ImageSpec(path, "raw", false), inherited));
        return extents.getFirst().gate();
    }

    /// The space that its files take, or -1 if one is no file.
    long allocatedBytes() {
        long bytes = holder.allocatedBytes();
        for (Holder extent : extents) {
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
