package dev.lockstep.block.quorum.state;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.Set;
import java.util.UUID;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// An image on this host, and its state file. That of a block device is one of the [HostStates]. Any thread may call
/// it.
public final class LocalSite implements ImageSite {
    public static final String SUFFIX = ".quorum";

    /// Distinguishes the handles of two hosts, whose device and inode numbers can be equal.
    private static final UUID PROCESS = UUID.randomUUID();

    private final Path image;
    private final boolean isBeside;

    /// Null unless the file is used on behalf of an NBD client, which must reach no other file. It then adjusts the
    /// reports to the export.
    private final @Nullable UnaryOperator<Report> export;

    private volatile Path state;
    private volatile boolean isOfDevice;

    private LocalSite(Path image, @Nullable Path named, @Nullable UnaryOperator<Report> export) {
        this.image = image;
        this.export = export;
        isBeside = named == null;
        state = named == null ? beside(image) : named;
    }

    /// Returns the site of a child whose state is `IMAGE.quorum`.
    public static LocalSite of(Path image) {
        return new LocalSite(image, null, null);
    }

    /// Returns the site of an exported image. It rejects a state file that is a link, or another kind of file.
    public static LocalSite served(Path image, UnaryOperator<Report> export) {
        return new LocalSite(image, null, export);
    }

    /// Returns the site of the file that the option `state` names.
    ///
    /// @param owner the image or the directory whose owner a new file gets
    public static LocalSite named(Path state, Path owner) {
        return new LocalSite(owner, state, null);
    }

    /// Returns the default state file of an image that is not a symbolic link.
    public static Path beside(Path image) {
        return Path.of(image + SUFFIX);
    }

    /// Returns the name of a state file from [#named].
    public Path stateFile() {
        return state;
    }

    /// Continues with another hard link of a state file from [#named].
    public void useLink(Path link) {
        state = link;
    }

    @Override
    public Report inspect(boolean syncs) throws IOException {
        return FileCalls.call(() -> {
            if (!Files.exists(image)) {
                return Report.NOTHING;
            }
            boolean isFile = Files.isRegularFile(image);
            if (isFile && syncs) {
                DirectorySync.withMetadata(image);
            }
            Object key = Files.readAttributes(image, BasicFileAttributes.class).fileKey();
            FileVersion version = FileVersion.of(image);
            // The name of a device without an identity may lead to another drive after a reboot.
            boolean holdsState = isFile || ImageIdentity.isOfDevice(version.identity());
            Set<Trait> traits = holdsState ? Set.of(Trait.STATE, Trait.CHECKSUMS) : Set.of();
            Report report = new Report(version, PROCESS + " " + key, traits);
            return export == null ? report : export.apply(report);
        });
    }

    /// Returns the state file, which lies beside the target of a symbolic link to the image.
    private Path locate() throws IOException {
        if (isBeside && Files.exists(image)) {
            String identity = ImageIdentity.of(image);
            isOfDevice = ImageIdentity.isOfDevice(identity);
            state = isOfDevice ? HostStates.usual().ofDevice(identity) : beside(image.toRealPath());
        }
        if (export != null) {
            requireStateFile(NOFOLLOW_LINKS);
        }
        return state;
    }

    @Override
    public @Nullable BlockDevice readState() throws IOException {
        return isAbsent() ? null : FileDevice.open(FileOptions.of(state).sharedWithWriters());
    }

    /// A device has no state in a state directory that this process cannot enter.
    private boolean isAbsent() throws IOException {
        return FileCalls.call(() -> Files.notExists(locate(), NOFOLLOW_LINKS) || (isOfDevice && !Files.exists(state)));
    }

    @Override
    public BlockDevice openState(long bytes) throws IOException {
        return FileCalls.call(() -> {
            Path file = locate();
            boolean isNew = !Files.exists(file);
            if (isNew && Files.isSymbolicLink(file)) {
                throw new IOException("it is a link to a missing file");
            }
            if (isNew && isOfDevice) {
                // The owner of a device node is root, whoever may use the device.
                SideFiles.createDirectories(file.resolveSibling(""), null);
                SideFiles.create(file, null);
            } else if (isNew) {
                SideFiles.create(
                        file,
                        Files.exists(image) ? image : file.toAbsolutePath().resolveSibling("."));
            }
            FileDevice device = FileDevice.open(FileOptions.of(file));
            try {
                long allocated = device.size();
                device.grow(bytes);
                Zeroes.write(
                        allocated, device.size() - allocated, (at, zeroes) -> device.write(at, zeroes, WriteFlag.NONE));
                device.flush();
                DirectorySync.parentOf(file);
                return device;
            } catch (IOException e) {
                device.close();
                if (isNew) {
                    Files.deleteIfExists(file);
                }
                throw e;
            }
        });
    }

    @Override
    public BlockDevice checksumsOf(BlockDevice open) {
        return new ChecksumArea(new Gate(open));
    }

    /// Fails if the state file is in use, or is another kind of file. Changes nothing.
    public void requireDeletable() throws IOException {
        FileCalls.run(() -> {
            if (Files.exists(locate())) {
                requireStateFile();
                FileDevice.open(FileOptions.of(state)).close();
            }
        });
    }

    @Override
    public void deleteState() throws IOException {
        requireDeletable();
        // A device can have an outdated file in another state directory.
        while (!isAbsent() && FileCalls.call(() -> Files.deleteIfExists(state))) {
            DirectorySync.parentOf(state);
        }
    }

    @Override
    public void checkState() throws IOException {
        long _ = FileCalls.call(() -> Files.size(state));
    }

    private void requireStateFile(LinkOption... links) throws IOException {
        if (Files.isRegularFile(state, links)) {
            try (BlockDevice device = FileDevice.open(FileOptions.of(state).sharedWithWriters())) {
                if (!StateLayout.isOtherFile(device)) {
                    return;
                }
            }
        }
        if (Files.exists(state, links)) {
            throw new IOException("%s is not a quorum's state file. Move it away".formatted(state));
        }
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof LocalSite site && image.equals(site.image) && isBeside == site.isBeside;
    }

    @Override
    public int hashCode() {
        return image.hashCode();
    }

    @Override
    public String toString() {
        return state.toString();
    }
}
