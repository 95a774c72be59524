package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.FolderSync;
import dev.lockstep.block.file.PageCache;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/// The directory of durable buffers, which is created if it is missing. Open files are locked, so two
/// nodes cannot share them. Not thread-safe.
final class BufferFolder implements DurableBuffers.Files {
    private final Path folder;
    private final Map<String, FileDevice> opened = new HashMap<>();

    BufferFolder(Path folder) {
        this.folder = folder;
    }

    @Override
    public BlockDevice open(String name) throws BlockException {
        FileDevice device = opened.get(name);
        if (device != null) {
            return device;
        }
        Path file = folder.resolve(name);
        try {
            Files.createDirectories(folder);
            if (!Files.exists(file)) {
                Files.createFile(file);
                FolderSync.around(file);
            }
        } catch (IOException e) {
            throw failure(e);
        }
        PageCache.evict(file);
        device = FileDevice.open(FileOptions.of(file));
        opened.put(name, device);
        return device;
    }

    @Override
    public boolean exists(String name) {
        return Files.exists(folder.resolve(name));
    }

    @Override
    public void delete(String name) throws BlockException {
        FileDevice device = opened.remove(name);
        if (device != null) {
            device.close();
        }
        try {
            if (Files.deleteIfExists(folder.resolve(name))) {
                FolderSync.around(folder.resolve(name));
            }
        } catch (IOException e) {
            throw failure(e);
        }
    }

    private BlockException failure(IOException cause) {
        return new BlockException(
                Kind.IO, "directory %s cannot hold buffers: %s".formatted(folder, FileErrors.reason(cause)), cause);
    }

    /// Deletes the files that tie the buffers in a directory to a checkpoint. They must not be open.
    static void forget(Path folder) throws IOException {
        try (DirectoryStream<Path> files = Files.newDirectoryStream(folder, "[ab].hidden.{map,blocks}")) {
            for (Path file : files) {
                Files.delete(file);
            }
        }
        FolderSync.around(folder.resolve("maps"));
    }

    @Override
    public void closeAll(String prefix) {
        List<String> names =
                opened.keySet().stream().filter(name -> name.startsWith(prefix)).toList();
        names.forEach(name -> Objects.requireNonNull(opened.remove(name)).close());
    }

    @Override
    public void close() {
        closeAll("");
    }
}
