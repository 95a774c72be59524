package dev.lockstep.block.filter.preallocate;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.Script;
import dev.lockstep.block.filter.Script.Kind;
import dev.lockstep.block.filter.Tree;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class PreallocateTest extends BlockDeviceContract {
    private static final int EXTRA_BYTES = 8 << 20;
    private static final int ALIGN_BYTES = 3 << 20;

    @TempDir
    Path directory;

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        MemoryDevice memory = new MemoryDevice(contents.length);
        fill(memory, contents);
        return new PreallocateDevice(new Gate(memory), EXTRA_BYTES, ALIGN_BYTES);
    }

    private Path image(String name) throws Exception {
        Path image = directory.resolve(name);
        Host.run("qemu-img", "create", "-q", "-f", "qcow2", image.toString(), "64M");
        return image;
    }

    private static String preallocated(Path image) {
        return "driver=qcow2,file.driver=preallocate,file.prealloc-size=%d,file.prealloc-align=%d,file.file.driver=file,file.file.filename=%s"
                .formatted(EXTRA_BYTES, ALIGN_BYTES, image);
    }

    @Test
    @NeedsPeers
    void an_image_is_preallocated_while_open_and_no_larger_than_qemus_after_close() throws Exception {
        Random random = new Random(Seeds.next("PreallocateTest"));
        List<Kind> kinds = List.of(Kind.WRITE, Kind.READ, Kind.FLUSH);
        Script script = Script.random(random, kinds, 40, 64 << 20, 32 << 10);
        Path ours = image("ours");
        Path theirs = image("theirs");
        List<String> expected = script.runByQemu(preallocated(theirs));
        try (Tree tree = Tree.of(preallocated(ours))) {
            assertEquals(expected, script.run(tree.gate()), script::toString);
            long length = Files.size(ours);
            assertEquals(0, length % ALIGN_BYTES);
            String blocks = Host.run("stat", "-c", "%b", ours.toString());
            assertTrue(Long.parseLong(blocks) * 512 >= EXTRA_BYTES, "the space is allocated");
        }
        String checked = Host.run("qemu-img", "check", "--output=json", ours.toString());
        assertTrue(
                checked.contains("\"image-end-offset\": %d,".formatted(Files.size(ours))),
                () -> "%d bytes: %s".formatted(ours.toFile().length(), checked));
        Host.run("qemu-img", "compare", ours.toString(), theirs.toString());
        assertTrue(Files.size(theirs) < EXTRA_BYTES + (64 << 20), "qemu cuts it off as well");
    }

    @Test
    @NeedsPeers
    void preallocation_does_not_exceed_the_configured_size() throws Exception {
        Path image = image("little");
        long before = Files.size(image);
        try (Tree tree = Tree.of(preallocated(image))) {
            tree.gate().write(0, ByteBuffer.allocate(64 << 10), WriteFlag.NONE);
            assertTrue(Files.size(image) <= before + (1 << 20) + EXTRA_BYTES + ALIGN_BYTES);
        }
    }

    @Test
    void preallocated_space_is_excluded_from_the_size_and_reads_as_zeroes_after_growth() throws Exception {
        Path file = Files.write(directory.resolve("file"), new byte[512]);
        try (Tree tree = Tree.of(
                "driver=preallocate,prealloc-size=1M,prealloc-align=512,file.driver=file,file.filename=" + file)) {
            Gate gate = tree.gate();
            gate.grow(1000);
            assertEquals(1024, gate.size());
            assertEquals((1 << 20) + 1024, Files.size(file));
            gate.resize(5120);
            assertEquals(5120, gate.size());
            assertEquals((1 << 20) + 1024, Files.size(file));
            assertThrows(BlockException.class, () -> gate.resize(10));
            gate.resize(512);
            assertEquals(512, Files.size(file));
            gate.grow(1024);
        }
        assertEquals(1024, Files.size(file));
    }

    @Test
    void an_alignment_that_is_not_a_sector_multiple_is_rejected() {
        String refusal = assertThrows(
                        BlockException.class,
                        () -> Tree.of("driver=preallocate,prealloc-align=1000,file.driver=memory"))
                .getMessage();
        assertTrue(refusal.startsWith("'prealloc-align' is 1000"), refusal);
    }
}
