package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.qcow2.ImageSpec.Backing;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Random;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

@NeedsPeers
class InlineWriterTest {
    private static final int PAGE = 4096;
    private static final int CLUSTER = 64 << 10;
    private static final int CLUSTERS = 32;

    /// The backing image ends just inside this cluster.
    private static final int MIDDLE = CLUSTERS / 2;

    private final Random random = new Random(Seeds.next("InlineWriterTest"));

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private byte[] expected = {};

    @ParameterizedTest
    @ValueSource(strings = {"compat=0.10", "lazy_refcounts=on"})
    void first_writes_are_accepted_and_keep_the_rest_of_their_clusters(String options) throws Exception {
        ImageSpec spec = create(options);
        try (FileDevice file = FileDevice.open(FileOptions.of(image()));
                OpenImage open = open(spec, file)) {
            Gate disk = open.gate();
            assertFalse(write(disk, 0), "the L2 table has no space yet");
            for (int cluster = 1; cluster < CLUSTERS; cluster++) {
                boolean isAccepted = write(disk, cluster);
                assertTrue(isAccepted || cluster == MIDDLE, "cluster " + cluster);
                if (random.nextInt(8) == 0) {
                    disk.flush();
                }
            }
        }
        verify(spec);
    }

    @ParameterizedTest
    @ValueSource(strings = {"compat=0.10", "lazy_refcounts=on"})
    void the_data_of_a_declined_first_write_does_not_appear_in_another_cluster(String options) throws Exception {
        ImageSpec spec = create(options);
        try (FileDevice file = FileDevice.open(FileOptions.of(image()));
                OpenImage open = open(spec, new DecliningFile(file))) {
            Gate disk = open.gate();
            boolean _ = write(disk, 0);
            // The client disconnects, so this write is not repeated.
            assertFalse(disk.writeNow(CLUSTER, page(BlockDeviceContract.randomBytes(random, PAGE))));
            assertFalse(write(disk, CLUSTERS - 1));
        }
        verify(spec);
    }

    private Path image() {
        return directory.resolve("disk.qcow2");
    }

    private ImageSpec create(String options) throws Exception {
        ImageSpec spec = ImageSpec.of(options, CLUSTERS * CLUSTER).above(Backing.SHORT_RAW);
        spec.create(image());
        expected = spec.contents();
        return spec;
    }

    /// Opens the image, and then extends its file as a growth step of a larger image does.
    private OpenImage open(ImageSpec spec, BlockDevice file) throws BlockException {
        Gate gate = new Gate(file);
        OpenImage open = OpenImage.open(spec, gate, null, image(), Qcow2Options.DEFAULTS);
        gate.grow(2L * CLUSTERS * CLUSTER);
        return open;
    }

    /// Writes a page of a cluster as a server does, and returns whether `writeNow` has accepted it.
    private boolean write(Gate disk, int cluster) throws BlockException {
        int offset = cluster * CLUSTER + random.nextInt(CLUSTER / PAGE) * PAGE;
        byte[] bytes = BlockDeviceContract.randomBytes(random, PAGE);
        System.arraycopy(bytes, 0, expected, offset, PAGE);
        ByteBuffer source = page(bytes);
        boolean isAccepted = disk.writeNow(offset, source);
        if (!isAccepted) {
            disk.write(offset, source, WriteFlag.NONE);
        }
        assertFalse(source.hasRemaining());
        return isAccepted;
    }

    private static ByteBuffer page(byte[] bytes) {
        return ByteBuffer.allocateDirect(PAGE).put(bytes).flip();
    }

    private void verify(ImageSpec spec) throws Exception {
        Host.run("qemu-img", "check", image().toString());
        try (OpenImage open = OpenImage.open(spec, image(), true)) {
            assertArrayEquals(expected, DiskModel.read(open.device(), 0, expected.length));
        }
    }

    /// Stores each non-blocking write and then declines it.
    private static final class DecliningFile extends FilterDevice implements Resizable {
        DecliningFile(FileDevice file) {
            super(new Gate(file));
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            child.write(offset, source.duplicate(), WriteFlag.NONE);
            return false;
        }

        @Override
        public long remeasure() {
            return ((Gate) child).remeasure();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            ((Gate) child).resize(bytes);
        }

        @Override
        public void grow(long bytes) throws BlockException {
            ((Gate) child).grow(bytes);
        }
    }
}
