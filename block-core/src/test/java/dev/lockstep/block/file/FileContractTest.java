package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileOptions.Aio;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.extension.ExtendWith;

/// Runs the block device contract on files in every cache mode, on a disk-backed file system and on tmpfs.
class FileContractTest {
    /// Runs the contract on a file in one directory and one cache mode.
    abstract static class InDirectory extends BlockDeviceContract {
        private final Path parent;
        private final CacheMode mode;
        private final Aio aio;
        private @Nullable Path directory;

        InDirectory(Path parent, CacheMode mode) {
            this(parent, mode, Aio.AUTO);
        }

        InDirectory(Path parent, CacheMode mode, Aio aio) {
            this.parent = parent;
            this.mode = mode;
            this.aio = aio;
        }

        @BeforeEach
        void makeDirectory() throws IOException {
            directory = Files.createTempDirectory(parent, "lockstep-test-");
        }

        @AfterEach
        void deleteDirectory() throws IOException {
            Files.deleteIfExists(path());
            Files.delete(path().getParent());
        }

        @Override
        protected int operations() {
            return mode.writeThrough() ? 200 : 1000;
        }

        @Override
        protected BlockDevice create(byte[] contents) throws IOException {
            Files.write(path(), contents);
            return FileDevice.open(FileOptions.of(path()).with(mode).with(aio));
        }

        @Override
        protected BlockDevice reopen(BlockDevice device) throws IOException {
            device.close();
            return FileDevice.open(FileOptions.of(path()).with(mode).with(aio));
        }

        private Path path() {
            if (directory == null) {
                throw new IllegalStateException("no directory");
            }
            return directory.resolve("disk.raw");
        }
    }

    @Nested
    class WritebackOnDisk extends InDirectory {
        WritebackOnDisk() {
            super(OnDisk.PARENT, CacheMode.WRITEBACK);
        }
    }

    @Nested
    @ExtendWith(OnVirtualThread.class)
    class NoneOnDisk extends InDirectory {
        NoneOnDisk() {
            super(OnDisk.PARENT, CacheMode.NONE);
        }
    }

    @Nested
    @ExtendWith(OnVirtualThread.class)
    @Slow
    class NoneOnDiskWithThreads extends InDirectory {
        NoneOnDiskWithThreads() {
            super(OnDisk.PARENT, CacheMode.NONE, Aio.THREADS);
        }
    }

    @Nested
    @Slow
    class WritethroughOnDisk extends InDirectory {
        WritethroughOnDisk() {
            super(OnDisk.PARENT, CacheMode.WRITETHROUGH);
        }
    }

    @Nested
    @Slow
    class DirectsyncOnDisk extends InDirectory {
        DirectsyncOnDisk() {
            super(OnDisk.PARENT, CacheMode.DIRECTSYNC);
        }
    }

    @Nested
    @Slow
    class UnsafeOnDisk extends InDirectory {
        UnsafeOnDisk() {
            super(OnDisk.PARENT, CacheMode.UNSAFE);
        }
    }

    @Nested
    class WritebackOnTmpfs extends InDirectory {
        WritebackOnTmpfs() {
            super(Path.of("/dev/shm"), CacheMode.WRITEBACK);
        }
    }

    @Nested
    @Slow
    class WritethroughOnTmpfs extends InDirectory {
        WritethroughOnTmpfs() {
            super(Path.of("/dev/shm"), CacheMode.WRITETHROUGH);
        }
    }

    @Nested
    @Slow
    class UnsafeOnTmpfs extends InDirectory {
        UnsafeOnTmpfs() {
            super(Path.of("/dev/shm"), CacheMode.UNSAFE);
        }
    }

    /// Runs the contract on an anonymous file.
    @Nested
    class InMemory extends BlockDeviceContract {
        @Override
        protected BlockDevice create(byte[] contents) throws IOException {
            FileDevice device = FileDevice.inMemory("contract", contents.length);
            device.write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
            return device;
        }
    }
}
