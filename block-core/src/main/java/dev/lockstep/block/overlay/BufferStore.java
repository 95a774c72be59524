package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.Units;
import dev.lockstep.block.crypto.CipherSpec;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.luks.LuksDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.UUID;
import org.jspecify.annotations.Nullable;

/// Creates the storage of volatile buffers. A store disappears when it is closed or its process ends,
/// even by a crash.
public interface BufferStore {
    /// Creates an empty sparse store of `size` bytes.
    BlockDevice create(String name, long size) throws BlockException;

    /// Returns a source for the changes to a disk. If that is encrypted, so is each store, with a random key that is
    /// only in memory. Its size is then rounded up to whole sectors.
    default BufferStore encryptedLike(Node disk) {
        if (!EncryptionRule.isEncrypted(disk)) {
            return this;
        }
        return (name, size) -> {
            byte[] key = new byte[CipherSpec.AES_XTS.keyBytes().getLast()];
            new SecureRandom().nextBytes(key);
            BlockDevice file = create(name, Math.ceilDiv(size, Units.SECTOR_BYTES) * Units.SECTOR_BYTES);
            return new FilterDevice(LuksDevice.whole(new Gate(file), new SectorCipher(CipherSpec.AES_XTS, key))) {
                @Override
                public void close() throws BlockException {
                    file.close();
                }
            };
        };
    }

    /// Returns a source of stores in RAM, outside the Java heap.
    static BufferStore inMemory() {
        return FileDevice::inMemory;
    }

    /// Returns a source of unnamed sparse files in a directory, which is created if it is missing. They
    /// are never synced.
    static BufferStore inDirectory(Path directory) {
        return inDirectory(directory, null);
    }

    /// Returns a source as [#inDirectory(Path)] does, whose new directory gets the access rights of an image.
    static BufferStore inDirectory(Path directory, @Nullable Path image) {
        return (name, size) -> SplitFile.open(size, (_, bytes) -> {
            // Other processes may create a store of the same name in this directory.
            Path path = directory.resolve("%s.%s.buffer".formatted(name, UUID.randomUUID()));
            try {
                FileCalls.run(() -> SideFiles.createDirectories(directory, image));
                FileOptions options =
                        FileOptions.of(path).with(CacheMode.UNSAFE).with(FileOptions.Locking.OFF);
                FileDevice store = FileDevice.create(options, bytes);
                FileCalls.run(() -> Files.delete(path));
                return store;
            } catch (BlockException e) {
                throw e;
            } catch (IOException e) {
                throw new BlockException(
                        Kind.IO, "directory %s cannot hold buffers: %s".formatted(directory, FileErrors.reason(e)), e);
            }
        });
    }

    /// Returns a source as [#inDirectory(Path)] does, whose files have no name even while they are created.
    static BufferStore unnamedIn(Path directory) {
        return (name, size) -> {
            try {
                return SplitFile.open(size, (_, bytes) -> FileDevice.unnamed(directory, bytes));
            } catch (BlockException _) {
                // The directory may be missing, or on a file system without O_TMPFILE, such as NFS.
                return inDirectory(directory).create(name, size);
            }
        };
    }
}
