package dev.lockstep.block.overlay;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BufferStoreTest {
    @TempDir
    private Path directory = Path.of("");

    @Test
    void a_missing_directory_is_created_and_left_empty() throws Exception {
        Path deep = directory.resolve("a/b");
        BlockDevice store = BufferStore.inDirectory(deep).create("hidden", 1 << 20);
        try (var files = Files.list(deep)) {
            assertEquals(List.of(), files.toList());
        }
        new Gate(store).flush();
        store.close();
    }

    @Test
    void an_unusable_directory_is_named_in_the_error() throws Exception {
        Path file = Files.createFile(directory.resolve("file"));
        BufferStore stores = BufferStore.inDirectory(file);
        BlockDeviceContract.assertKind(Kind.IO, () -> stores.create("hidden", 1 << 20));
    }

    /// Common tests for file-backed overlays.
    abstract static class OverStore extends BlockDeviceContract {
        abstract BufferStore stores();

        @Override
        protected BlockDevice create(byte[] contents) throws Exception {
            Gate below = new Gate(new MemoryDevice(contents.length));
            fill(below, contents);
            BlockDevice store = stores().create("active", contents.length);
            return new BufferOverlay("active", below, store, 4096, ByteBudget.unlimited());
        }

        @Test
        void page_sized_clusters_are_written_without_blocking() throws Exception {
            byte[] ones = new byte[4096];
            Arrays.fill(ones, (byte) 1);
            BlockDevice device = create(new byte[1 << 20]);
            Gate gate = new Gate(device);
            assertTrue(gate.writeNow(8192, direct(ones)));
            assertFalse(gate.writeNow(12_289, direct(ones)));
            device.close();
        }
    }

    @Nested
    class InMemory extends OverStore {
        @Override
        BufferStore stores() {
            return BufferStore.inMemory();
        }
    }

    @Nested
    class InDirectory extends OverStore {
        @Override
        BufferStore stores() {
            return BufferStore.inDirectory(directory);
        }
    }
}
