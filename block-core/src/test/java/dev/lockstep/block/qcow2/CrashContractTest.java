package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.CrashSafeDeviceContract;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.ImageSpec.Backing;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.io.TempDir;

/// Runs the block device contract, including power loss, on qcow2 images, which must be consistent at all times.
@NeedsPeers
class CrashContractTest {
    abstract static class Image extends CrashSafeDeviceContract {
        private final ImageSpec spec;

        @TempDir(factory = MemoryTempDir.class)
        private @Nullable Path directory;

        private @Nullable RecordingDevice disk;
        private @Nullable OpenImage opened;

        Image(String options, Backing below) {
            spec = new ImageSpec(options, size(), below);
        }

        @Override
        protected int operations() {
            return 500;
        }

        @Override
        protected BlockDevice create(byte[] contents) throws Exception {
            spec.create(path());
            BlockDevice device = open(new RecordingDevice(Files.readAllBytes(path())));
            device.write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
            return device;
        }

        @Override
        protected BlockDevice reopen(BlockDevice device) throws Exception {
            close();
            return open(Objects.requireNonNull(disk));
        }

        @Override
        protected BlockDevice crash(BlockDevice device, Random random) throws Exception {
            byte[] survived = new CrashStates(Objects.requireNonNull(disk)).now(random);
            return open(new RecordingDevice(survived));
        }

        /// Even an open image must have no corruption, unless it is marked dirty.
        @Override
        protected void checkHealth(BlockDevice device) throws Exception {
            byte[] contents = Objects.requireNonNull(disk).contents();
            boolean dirty = !spec.old() && (contents[79] & 1) != 0;
            if (!dirty) {
                Files.write(path(), contents);
                assertNotEquals(Peer.Health.CORRUPT, Peer.check(path()));
            }
        }

        @AfterEach
        void close() throws Exception {
            if (opened != null) {
                opened.close();
            }
        }

        private BlockDevice open(RecordingDevice file) throws Exception {
            disk = file;
            OpenImage image = OpenImage.open(spec, new Gate(file), null, path(), OpenImage.TIGHT);
            opened = image;
            return image.device();
        }

        private Path path() {
            return Objects.requireNonNull(directory).resolve("image.qcow2");
        }
    }

    @Nested
    class Default extends Image {
        Default() {
            super("cluster_size=65536", Backing.NOTHING);
        }
    }

    @Nested
    class SmallClusters extends Image {
        SmallClusters() {
            super("cluster_size=512,refcount_bits=64", Backing.NOTHING);
        }
    }

    @Nested
    class VersionTwoOverAnImage extends Image {
        VersionTwoOverAnImage() {
            super("cluster_size=4096,compat=0.10", Backing.QCOW2);
        }
    }

    @Nested
    class LazyRefcountsOverAFile extends Image {
        LazyRefcountsOverAFile() {
            super("cluster_size=4096,lazy_refcounts=on", Backing.RAW);
        }
    }

    @Nested
    class SubclustersOverAFile extends Image {
        SubclustersOverAFile() {
            super("cluster_size=65536,extended_l2=on", Backing.SHORT_RAW);
        }
    }

    @Nested
    class PreallocatedWithOneBitRefcounts extends Image {
        PreallocatedWithOneBitRefcounts() {
            super("cluster_size=4096,refcount_bits=1,preallocation=metadata", Backing.NOTHING);
        }
    }
}
