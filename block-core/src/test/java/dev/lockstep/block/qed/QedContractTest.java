package dev.lockstep.block.qed;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.CrashSafeDeviceContract;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.io.TempDir;

/// Runs the block device contract, including power loss, on QED images. Lockstep checks each image while it
/// is open, and qemu-img checks it after it is closed.
@NeedsPeers
class QedContractTest {
    abstract static class Image extends CrashSafeDeviceContract {
        private final Geometry geometry;

        @TempDir(factory = MemoryTempDir.class)
        private @Nullable Path directory;

        private @Nullable RecordingDevice disk;
        private @Nullable QedDevice opened;

        Image(int clusterSize, int tableSize, int backingBytes) {
            geometry = new Geometry(clusterSize, tableSize, size(), backingBytes);
        }

        @Override
        protected int operations() {
            return 700;
        }

        @Override
        protected BlockDevice create(byte[] contents) throws Exception {
            BlockDevice device = open(new RecordingDevice(geometry.made()));
            device.write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
            return device;
        }

        @Override
        protected BlockDevice reopen(BlockDevice device) throws Exception {
            device.close();
            return open(Objects.requireNonNull(disk));
        }

        @Override
        protected BlockDevice crash(BlockDevice device, Random random) throws Exception {
            return open(new RecordingDevice(new CrashStates(Objects.requireNonNull(disk)).now(random)));
        }

        @Override
        protected void checkHealth(BlockDevice device) throws Exception {
            Gate file = new Gate(Objects.requireNonNull(disk));
            QedChecker.check(file, Repair.NONE, finding -> assertTrue(finding.startsWith("Leak:"), finding));
        }

        @AfterEach
        void close_and_check() throws Exception {
            if (opened != null) {
                opened.close();
                Path image = Objects.requireNonNull(directory).resolve("image.qed");
                Files.write(image, Objects.requireNonNull(disk).contents());
                Files.write(image.resolveSibling("base.raw"), geometry.backing());
                Host.Outcome outcome = Host.outcome("qemu-img", "check", image.toString());
                assertTrue(Set.of(0, 3).contains(outcome.status()), outcome.output());
            }
        }

        private BlockDevice open(RecordingDevice file) throws Exception {
            disk = file;
            QedDevice device = QedDevice.open(new Gate(file), geometry.below(), false);
            opened = device;
            return device;
        }
    }

    @Nested
    class Default extends Image {
        Default() {
            super(CreateOptions.CLUSTER_SIZE_DEFAULT, CreateOptions.TABLE_SIZE_DEFAULT, 0);
        }
    }

    @Nested
    class SmallClustersOverAFile extends Image {
        SmallClustersOverAFile() {
            super(4096, 2, 1 << 20);
        }
    }

    @Nested
    class LargeClustersOverAShortFile extends Image {
        LargeClustersOverAShortFile() {
            super(1 << 20, 2, 300_032);
        }
    }
}
