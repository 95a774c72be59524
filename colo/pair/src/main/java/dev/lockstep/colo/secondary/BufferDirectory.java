package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The directory of durable buffers, which is created if it is missing. Open files are locked, so two
/// nodes cannot share them. Not thread-safe.
final class BufferDirectory implements DurableBuffers.Files {
    private final Path directory;
    private final @Nullable Path image;
    private final UnaryOperator<BlockDevice> decorator;
    private final Map<String, FileDevice> opened = new HashMap<>();

    /// @param image passes its access rights on to new files
    /// @param decorator wraps each file that [#open] returns
    BufferDirectory(Path directory, @Nullable Path image, UnaryOperator<BlockDevice> decorator) {
        this.image = image;
        this.decorator = decorator;
        this.directory = directory;
    }

    @Override
    public BlockDevice open(String name) throws BlockException {
        FileDevice device = opened.get(name);
        if (device != null) {
            return decorator.apply(device);
        }
        Path file = directory.resolve(name);
        try {
            SideFiles.createDirectories(directory, image);
            if (!Files.exists(file)) {
                SideFiles.create(file, image);
                DirectorySync.parentOf(file);
            }
        } catch (IOException e) {
            throw failure(e);
        }
        PageCache.evict(file);
        try {
            device = FileDevice.open(FileOptions.of(file));
        } catch (BlockException e) {
            if (!FileErrors.isLockConflict(e)) {
                throw e;
            }
            throw new BlockException(
                    e.kind(),
                    "cannot keep buffers in %s: another node uses it; give each node its own --buffers directory"
                            .formatted(directory),
                    e);
        }
        opened.put(name, device);
        return decorator.apply(device);
    }

    @Override
    public boolean exists(String name) {
        return Files.exists(directory.resolve(name));
    }

    @Override
    public void delete(String name) throws BlockException {
        closeFile(name);
        try {
            if (Files.deleteIfExists(directory.resolve(name))) {
                DirectorySync.parentOf(directory.resolve(name));
            }
        } catch (IOException e) {
            throw failure(e);
        }
    }

    private BlockException failure(IOException cause) {
        return new BlockException(
                Kind.IO, "directory %s cannot hold buffers: %s".formatted(directory, FileErrors.reason(cause)), cause);
    }

    /// Deletes the files that tie the buffers in a directory to a checkpoint. They must not be open.
    static void forget(Path directory) throws IOException {
        try (DirectoryStream<Path> files = Files.newDirectoryStream(directory, "[ab].hidden.{map,blocks}")) {
            for (Path file : files) {
                Files.delete(file);
            }
        }
        DirectorySync.parentOf(directory.resolve("maps"));
    }

    @Override
    public void closeAll(String prefix) {
        List<String> names =
                opened.keySet().stream().filter(name -> name.startsWith(prefix)).toList();
        names.forEach(this::closeFile);
    }

    private void closeFile(String name) {
        BlockDevice file = opened.remove(name);
        try {
            if (file != null) {
                file.close();
            }
        } catch (BlockException _) {
            // A buffer is either discarded, or its flush has reported the failure.
        }
    }

    @Override
    public void close() {
        closeAll("");
    }
}
