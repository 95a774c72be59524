package dev.lockstep.block.journal;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.stream.Stream;

/// A [SegmentDirectory] in the local file system.
public record LocalDirectory(Path path) implements SegmentDirectory {
    private static final FileAttribute<?> OWNER_ONLY =
            PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------"));

    /// Opens a directory, creating it if necessary. It holds guests' data, so only its owner has access.
    public static LocalDirectory open(Path path) throws IOException {
        return new LocalDirectory(FileCalls.call(() -> SideFiles.createDirectories(path, null)));
    }

    /// Returns the free space of the file system that this process can use.
    public long usableBytes() {
        return Simulation.space(path).getUsableSpace();
    }

    /// Returns the size of the file system.
    public long totalBytes() {
        return Simulation.space(path).getTotalSpace();
    }

    /// Makes later reads return what the drive holds, and not pages whose write-back has failed. No file is open.
    public void evictCachedPages() throws IOException {
        names().forEach(this::evict);
    }

    @Override
    public void evict(String name) {
        PageCache.evict(path.resolve(name));
    }

    @Override
    public void make() throws IOException {
        if (!Files.isDirectory(path)) {
            FileCalls.run(() -> SideFiles.copyOwner(null, Files.createDirectory(path, OWNER_ONLY)));
        }
        DirectorySync.parentOf(path);
    }

    @Override
    public List<String> names() throws IOException {
        try (Stream<Path> files = Files.list(path)) {
            return files.map(file -> String.valueOf(file.getFileName())).toList();
        }
    }

    @Override
    public long size(String name) throws IOException {
        return Files.size(path.resolve(name));
    }

    /// The file holds a number and its complement.
    private Path sequenceFile() {
        return path.resolveSibling(path.getFileName() + ".sequence");
    }

    @Override
    public long storedSequence() {
        try (DataInputStream file = new DataInputStream(Files.newInputStream(sequenceFile()))) {
            long sequence = file.readLong();
            return file.readLong() == ~sequence ? sequence : 0;
        } catch (IOException _) {
            return 0;
        }
    }

    @Override
    public void storeSequence(long sequence, boolean isDurable) throws IOException {
        FileCalls.run(() -> {
            try (RandomAccessFile file = new RandomAccessFile(
                    SideFiles.createIfMissing(sequenceFile()).toFile(), "rw")) {
                file.write(ByteBuffer.allocate(2 * Long.BYTES)
                        .putLong(sequence)
                        .putLong(~sequence)
                        .array());
                if (isDurable) {
                    file.getFD().sync();
                    DirectorySync.parentOf(sequenceFile());
                }
            }
        });
    }

    @Override
    public BlockDevice open(String name) throws IOException {
        return Simulation.filter(path.resolve(name), FileDevice.open(options(name)));
    }

    @Override
    public BlockDevice create(String name) throws IOException {
        delete(name);
        BlockDevice file = FileDevice.create(options(name), 0);
        DirectorySync.parentOf(SideFiles.copyOwner(path, path.resolve(name)));
        return Simulation.filter(path.resolve(name), file);
    }

    private FileOptions options(String name) {
        return FileOptions.of(path.resolve(name));
    }

    @Override
    public FileContents contents(String name) throws IOException {
        return FileContents.open(path.resolve(name));
    }

    @Override
    public void delete(String name) throws IOException {
        Simulation.access(path.resolve(name), 0);
        FileCalls.run(() -> Files.deleteIfExists(path.resolve(name)));
    }

    /// Replaces a small text file atomically and durably.
    public void store(String name, String text) throws IOException {
        Simulation.access(path.resolve(name), text.length());
        AtomicFile.replace(path.resolve(name), it -> Files.writeString(SideFiles.createIfMissing(it, path), text));
    }
}
