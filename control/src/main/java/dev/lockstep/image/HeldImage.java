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
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads an image without its backing image, for inspection and checks.
public final class HeldImage implements DiskFormat.Parts, AutoCloseable {
    private static final ImageSpec BLANK_EXTENT = new ImageSpec("driver=null-co,read-zeroes=on,size=1P", null, true);

    private final ImageSpec spec;
    private final ContainerFile container;
    private final Inherited inherited;
    private final Deque<ContainerFile> extents = new ArrayDeque<>();
    private boolean isInspecting;

    /// The last extent that [#inspect] has not opened, or null.
    private @Nullable String skipped;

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

    /// Reads the metadata as [#readFacts] does, but leaves out the flat extents that the image may not use.
    public @Nullable FormatFacts inspect() throws BlockException {
        isInspecting = true;
        try {
            return readFacts();
        } catch (BlockException e) {
            if (skipped != null) {
                // A sparse extent has metadata of its own.
                Drivers.NAMES.check(container.referrer(null), skipped, false);
            }
            throw e;
        }
    }

    /// Returns the names of the extents that have been opened.
    List<String> extentNames() {
        return extents.stream().map(ContainerFile::filename).toList();
    }

    /// Returns the resolved names of the image's data file and extents.
    ///
    /// @param facts the result of [#readFacts]
    public List<String> dataNames(@Nullable FormatFacts facts) {
        return switch (facts) {
            case QcowFacts qcow ->
                Stream.ofNullable(qcow.header().externalDataFile()).toList();
            case OverlayFacts(var header) -> List.of(ImageName.relativeTo(container.filename(), header.dataFile()));
            case null, default -> extentNames();
        };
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
        if (isInspecting && !Drivers.NAMES.permits(container.referrer(null), path, false)) {
            skipped = path;
            extents.push(ContainerFile.open(BLANK_EXTENT, inherited));
            return extents.getFirst().gate();
        }
        Drivers.NAMES.check(container.referrer(null), path, false);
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
