package dev.lockstep.block.filter.snapshotaccess;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.Script;
import dev.lockstep.block.filter.Tree;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SnapshotAccessTest {
    private static final int DISK_BYTES = (1 << 20) + 512;

    @TempDir
    Path directory;

    private final byte[] before = new byte[DISK_BYTES];
    private final Random random = new Random(Seeds.next("SnapshotAccessTest"));

    @BeforeEach
    void makeDisks() throws IOException {
        random.nextBytes(before);
        Files.write(directory.resolve("disk"), before);
        Files.write(directory.resolve("target"), new byte[DISK_BYTES]);
    }

    private String options(String... more) {
        return "driver=snapshot-access,file.driver=copy-before-write,file.node-name=guest,file.file.driver=file,file.file.filename=%s/disk,%s"
                .formatted(directory, String.join(",", more));
    }

    private String target() {
        return "file.target.driver=file,file.target.filename=%s/target".formatted(directory);
    }

    @Test
    void the_snapshot_is_unaffected_by_guest_writes() throws Exception {
        try (Tree tree = Tree.of(options(target(), "file.detect-zeroes=on"))) {
            Gate guest = tree.connect("guest");
            Script script = Script.random(random, List.of(Script.Kind.values()), 100, DISK_BYTES, 512);
            Thread other = Thread.ofVirtual().start(() -> script.run(guest));
            for (int round = 0; round < 20; round++) {
                assertArrayEquals(before, DiskModel.read(tree.gate(), 0, DISK_BYTES));
            }
            other.join();
            assertArrayEquals(before, DiskModel.read(tree.gate(), 0, DISK_BYTES));
            assertTrue(tree.gate().capabilities().readOnly());
            tree.disconnect(guest);
        }
    }

    /// Returns options for a target that rejects all writes.
    private String brokenTarget() {
        return "file.target.driver=blkdebug,file.target.inject-error.0.event=none,file.target.inject-error.0.iotype=write,file.target.image.driver=file,file.target.image.filename=%s/target"
                .formatted(directory);
    }

    @Test
    void a_write_fails_if_its_before_image_cannot_be_saved() throws Exception {
        try (Tree tree = Tree.of(options(brokenTarget()))) {
            Gate guest = tree.connect("guest");
            assertEquals(
                    Kind.IO,
                    assertThrows(BlockException.class, () -> write(guest)).kind());
            assertArrayEquals(before, DiskModel.read(tree.gate(), 0, DISK_BYTES));
            assertArrayEquals(before, Files.readAllBytes(directory.resolve("disk")));
            tree.disconnect(guest);
        }
    }

    @Test
    void a_failed_copy_can_break_the_snapshot_instead_of_the_write() throws Exception {
        String breaks = "file.on-cbw-error=break-snapshot";
        try (Tree tree = Tree.of(options(brokenTarget(), breaks))) {
            Gate guest = tree.connect("guest");
            write(guest);
            write(guest);
            BlockException lost = assertThrows(BlockException.class, () -> DiskModel.read(tree.gate(), 0, 512));
            assertTrue(lost.getMessage().contains("the snapshot is lost"), lost.getMessage());
            assertEquals(0, DiskModel.read(guest, 0, 512)[0]);
            tree.disconnect(guest);
        }
    }

    @Slow
    @Test
    void a_copy_that_times_out_counts_as_failed_and_completes_before_close() throws Exception {
        String slow =
                "file.cbw-timeout=1,file.target.driver=delay,file.target.write-latency=3000,file.target.file.driver=file,file.target.file.filename=%s/target"
                        .formatted(directory);
        try (Tree tree = Tree.of(options(slow))) {
            Gate guest = tree.connect("guest");
            BlockException late = assertThrows(BlockException.class, () -> write(guest));
            assertEquals(Kind.TIMEOUT, late.kind());
            assertTrue(late.getMessage().endsWith("no response within 1 s"), late.getMessage());
            assertArrayEquals(before, DiskModel.read(tree.gate(), 0, DISK_BYTES));
            tree.disconnect(guest);
        }
        byte[] kept = Files.readAllBytes(directory.resolve("target"));
        assertArrayEquals(Arrays.copyOf(before, 512), Arrays.copyOf(kept, 512));
    }

    private static void write(Gate guest) throws BlockException {
        guest.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
    }

    @Test
    void an_unsuitable_source_or_target_is_rejected_with_a_reason() throws Exception {
        assertTrue(refusal("driver=snapshot-access,file.driver=memory").contains("'file' has no snapshot"));
        Files.write(directory.resolve("target"), new byte[512]);
        assertTrue(refusal(options(target())).contains("the sizes must be equal"));
    }

    private static String refusal(String options) {
        return assertThrows(BlockException.class, () -> Tree.of(options).close())
                .getMessage();
    }
}
