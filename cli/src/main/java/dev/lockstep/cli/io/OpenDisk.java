package dev.lockstep.cli.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.blkdebug.Breakpoints;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.cli.img.ImageFacts;
import dev.lockstep.cli.img.NewLength;
import dev.lockstep.cli.io.DiskOptions.Flag;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.io.Disk;
import dev.lockstep.io.Figures;
import java.io.IOException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// A disk opened from the command line or by the `open` command.
final class OpenDisk implements Disk {
    /// The directory for snapshot files if TMPDIR is unset. They can grow large, so it should be disk-backed.
    private static final String SNAPSHOT_DIRECTORY = "/var/tmp";

    private final String name;
    private final String driverOptions;
    private final DiskOptions options;
    private final OpenImage image;
    private final Gate gate;

    private OpenDisk(String name, String driverOptions, DiskOptions options, OpenImage image, Gate gate) {
        this.name = name;
        this.driverOptions = driverOptions;
        this.options = options;
        this.image = image;
        this.gate = gate;
    }

    /// Opens a disk.
    ///
    /// @param name the file name, or empty if the driver options identify the disk
    /// @param driverOptions `key=value,...`, or empty
    static OpenDisk open(String name, String driverOptions, DiskOptions options) throws IOException {
        if (options.has(Flag.FORCE_SHARE) && !options.readOnly()) {
            throw new BlockException(Kind.INVALID, "force-share=on can only be used with read-only images");
        }
        OpenImage image;
        try {
            ImageSpec spec = spec(name, driverOptions, options);
            boolean writes = !options.inherited().readOnly();
            NamedImage.check(spec, writes ? Use.EDIT : Use.READ);
            if (writes && BaseRule.warnIfProtected(spec.tree())) {
                return open(name, driverOptions, options.with(Flag.READ_ONLY, true));
            }
            image = OpenImage.open(spec, options.inherited(), Drivers.all(options.objects()));
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
        boolean done = false;
        try {
            image.warnOfGuesses();
            if (options.has(Flag.COPY_ON_READ)) {
                image.cover(Options.EMPTY.with("driver", "copy-on-read"));
            }
            if (options.has(Flag.SNAPSHOT)) {
                String directory = System.getenv().getOrDefault("TMPDIR", SNAPSHOT_DIRECTORY);
                image.snapshot(BufferStore.inDirectory(Path.of(directory)));
            }
            if (options.writeThrough() && !options.readOnly()) {
                image.writeThrough();
            }
            OpenDisk disk = new OpenDisk(name, driverOptions, options, image, image.connect(options.readOnly()));
            done = true;
            return disk;
        } finally {
            if (!done) {
                image.close();
            }
        }
    }

    private static ImageSpec spec(String name, String driverOptions, DiskOptions options) {
        if (driverOptions.isEmpty()) {
            return new ImageSpec(name, options.format(), options.has(Flag.IMAGE_OPTIONS), options.objects());
        }
        String file = name.isEmpty() ? "" : ",file.filename=" + name.replace(",", ",,");
        return new ImageSpec(driverOptions + file, null, true, options.objects());
    }

    /// Closes this disk and opens it again with different options.
    OpenDisk reopen(DiskOptions other, String moreOptions) throws IOException {
        String all = driverOptions.isEmpty() || moreOptions.isEmpty()
                ? driverOptions + moreOptions
                : driverOptions + "," + moreOptions;
        close();
        return open(name, all, other);
    }

    DiskOptions options() {
        return options;
    }

    @Override
    public Gate gate() {
        return gate;
    }

    @Override
    public @Nullable Breakpoints breakpoints() {
        for (Node node : image.graph().nodes()) {
            if (node.bare() instanceof Breakpoints found) {
                return found;
            }
        }
        return null;
    }

    @Override
    public boolean isLayered() {
        return options.has(Flag.SNAPSHOT) || Formats.isLayered(image.image().driver());
    }

    @Override
    public void resize(long bytes, String preallocation) throws IOException {
        new NewLength(bytes, NewLength.preallocation(preallocation))
                .apply(spec(name, driverOptions, options), image, gate);
    }

    @Override
    public String information() throws BlockException {
        ImageFacts facts = ImageFacts.of(spec(name, driverOptions, options), true);
        return "format name: %s%ncluster size: %s%nvm state offset: %s%n"
                        .formatted(
                                facts.format(), Figures.size(facts.clusterBytes()), Figures.size(facts.stateOffset()))
                + facts.specificText();
    }

    @Override
    public void close() throws IOException {
        image.close();
    }
}
