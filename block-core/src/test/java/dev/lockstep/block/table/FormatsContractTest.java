package dev.lockstep.block.table;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CrashSafeDeviceContract;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.DiskFormat.Image;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Objects;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.io.TempDir;

/// Runs the block device contract, including power loss, on the table-based formats. qemu-img reads each
/// image after it is closed.
@NeedsPeers
class FormatsContractTest {
    abstract static class OfFormat extends CrashSafeDeviceContract {
        private final ImageFactory made;

        @TempDir(factory = MemoryTempDir.class)
        private @Nullable Path directory;

        private @Nullable RecordingDevice disk;
        private @Nullable Image opened;

        OfFormat(String format, String settings, @Nullable Gate below) {
            made = new ImageFactory(format, settings, below);
        }

        @Override
        protected int operations() {
            return 500;
        }

        @Override
        protected BlockDevice create(byte[] contents) throws Exception {
            BlockDevice device = open(new RecordingDevice(made.create(size())));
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
            assertEquals(
                    0,
                    Objects.requireNonNull(opened)
                            .checker()
                            .check(Repair.NONE, _ -> {})
                            .corruptions());
        }

        @AfterEach
        void close_and_compare() throws Exception {
            if (opened == null || made.below() != null) {
                return;
            }
            byte[] contents = DiskModel.read(opened.device(), 0, size());
            opened.device().close();
            Path image = Objects.requireNonNull(directory).resolve("image");
            Path raw = image.resolveSibling("raw");
            Files.write(image, Objects.requireNonNull(disk).contents());
            Files.write(raw, contents);
            String name = made.format();
            Host.run("qemu-img", "compare", "-f", name, "-F", "raw", image.toString(), raw.toString());
            Host.Outcome check = Host.outcome("qemu-img", "check", "-f", name, image.toString());
            assertEquals(check.output().contains("does not support checks") ? 63 : 0, check.status(), check.output());
        }

        private BlockDevice open(RecordingDevice file) throws BlockException {
            disk = file;
            opened = made.open(new Gate(file), false);
            return opened.device();
        }
    }

    private static Gate noise() {
        byte[] noise = new byte[700 * 512];
        new Random(3).nextBytes(noise);
        Arrays.fill(noise, 10_000, 100_000, (byte) 0);
        return Gate.readOnly(new RecordingDevice(noise));
    }

    @Nested
    class Vdi extends OfFormat {
        Vdi() {
            super("vdi", "", null);
        }
    }

    @Nested
    class Vhd extends OfFormat {
        Vhd() {
            super("vpc", "force_size=on", null);
        }
    }

    @Nested
    class FixedVhd extends OfFormat {
        FixedVhd() {
            super("vpc", "force_size=on,subformat=fixed", null);
        }
    }

    @Nested
    class Vhdx extends OfFormat {
        Vhdx() {
            super("vhdx", "block_size=1048576", null);
        }
    }

    @Nested
    class Vmdk extends OfFormat {
        Vmdk() {
            super("vmdk", "", null);
        }
    }

    @Nested
    class VmdkWithZeroedGrains extends OfFormat {
        VmdkWithZeroedGrains() {
            super("vmdk", "zeroed_grain=on", null);
        }
    }

    @Nested
    class Parallels extends OfFormat {
        Parallels() {
            super("parallels", "cluster_size=32256", null);
        }
    }

    @Nested
    class Qcow extends OfFormat {
        Qcow() {
            super("qcow", "", null);
        }
    }

    @Nested
    class QcowAboveAnother extends OfFormat {
        QcowAboveAnother() {
            super("qcow", "backing_file=base", noise());
        }
    }
}
