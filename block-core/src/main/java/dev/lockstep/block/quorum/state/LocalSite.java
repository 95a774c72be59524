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
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.UUID;
import org.jspecify.annotations.Nullable;

/// An image on this host, and its state file. Any thread may call it.
///
/// @hidden
public final class LocalSite implements ImageSite {
    public static final String SUFFIX = ".quorum";

    /// Distinguishes the handles of two hosts, whose device and inode numbers can be equal.
    private static final UUID PROCESS = UUID.randomUUID();

    private final Path image;
    private final boolean isBeside;

    /// Whether the file is used on behalf of an NBD client, which must reach no other file.
    private final boolean isServed;

    private volatile Path state;

    private LocalSite(Path image, @Nullable Path named, boolean isServed) {
        this.image = image;
        this.isServed = isServed;
        isBeside = named == null;
        state = named == null ? beside(image) : named;
    }

    /// Returns the site of a child whose state is `IMAGE.quorum`.
    public static LocalSite of(Path image) {
        return new LocalSite(image, null, false);
    }

    /// Returns the site of an exported image. It rejects a state file that is a link, or another kind of file.
    public static LocalSite served(Path image) {
        return new LocalSite(image, null, true);
    }

    /// Returns the site of the file that the option `state` names.
    ///
    /// @param owner the image or the directory whose owner a new file gets
    public static LocalSite named(Path state, Path owner) {
        return new LocalSite(owner, state, false);
    }

    /// Returns the default state file of an image that is not a symbolic link.
    public static Path beside(Path image) {
        return Path.of(image + SUFFIX);
    }

    @Override
    public Report inspect(boolean syncs) throws IOException {
        return FileCalls.call(() -> {
            boolean isFile = Files.isRegularFile(image);
            if (isFile && syncs) {
                DirectorySync.withMetadata(image);
            }
            Object key = Files.readAttributes(image, BasicFileAttributes.class).fileKey();
            return new Report(FileVersion.of(image), PROCESS + " " + key, isFile);
        });
    }

    /// Returns the state file, which lies beside the target of a symbolic link.
    private Path locate() throws IOException {
        if (isBeside && Files.exists(image)) {
            state = beside(image.toRealPath());
        }
        return state;
    }

    @Override
    public @Nullable BlockDevice readState() throws IOException {
        boolean exists = FileCalls.call(() -> {
            Path file = locate();
            if (isServed) {
                requireStateFile(file);
            }
            return !Files.notExists(file, NOFOLLOW_LINKS);
        });
        return exists ? FileDevice.open(FileOptions.of(state).sharedWithWriters()) : null;
    }

    @Override
    public BlockDevice openState(long bytes) throws IOException {
        return FileCalls.call(() -> {
            Path file = locate();
            if (isServed) {
                requireStateFile(file);
            }
            boolean isNew = !Files.exists(file);
            if (isNew && Files.isSymbolicLink(file)) {
                throw new IOException("it is a link to a missing file");
            }
            if (isNew) {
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

    /// Fails if the state file is in use, or is another kind of file. Changes nothing.
    public void requireDeletable() throws IOException {
        FileCalls.run(() -> {
            Path file = locate();
            requireStateFile(file);
            if (Files.exists(file)) {
                FileDevice.open(FileOptions.of(file)).close();
            }
        });
    }

    @Override
    public void deleteState() throws IOException {
        requireDeletable();
        if (FileCalls.call(() -> Files.deleteIfExists(state))) {
            DirectorySync.parentOf(state);
        }
    }

    @Override
    public void checkState() throws IOException {
        long _ = FileCalls.call(() -> Files.size(state));
    }

    private void requireStateFile(Path file) throws IOException {
        if (isServed ? !Files.exists(file, NOFOLLOW_LINKS) : !Files.exists(file)) {
            return;
        }
        if (isServed ? Files.isRegularFile(file, NOFOLLOW_LINKS) : Files.isRegularFile(file)) {
            try (BlockDevice device = FileDevice.open(FileOptions.of(file).sharedWithWriters())) {
                if (!StateLayout.isOtherFile(device)) {
                    return;
                }
            }
        }
        throw new IOException("%s is not a quorum's state file. Move it away".formatted(file));
    }

    @Override
    public String toString() {
        return state.toString();
    }
}
