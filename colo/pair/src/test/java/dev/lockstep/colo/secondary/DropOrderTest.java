package dev.lockstep.colo.secondary;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BeforeImages;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the order of map updates when a commit drops clusters during a flush. A power failure may leave the maps
/// as they were just before the active map was written, with only that write applied.
class DropOrderTest {
    /// Enough clusters for a flush to occur while they are being dropped.
    private static final long CLUSTERS = 4 << 20;

    private static final long SIZE = CLUSTERS * Layers.CLUSTER_BYTES;
    private static final int ROUNDS = 8;

    @TempDir
    Path directory;

    private final List<FileDevice> files = new ArrayList<>();

    /// Whether the hidden map contained the last cluster when the active map was last written.
    private boolean shown;

    @AfterEach
    void close() throws BlockException {
        for (FileDevice file : files) {
            file.close();
        }
    }

    @Test
    void the_active_map_never_drops_a_cluster_that_the_hidden_map_still_has() throws Exception {
        Gate hiddenMap = new Gate(file("hidden.map"));
        Gate hiddenData = new Gate(file("hidden.data"));
        Gate activeMap = new Gate(file("active.map"));
        Gate activeData = new Gate(file("active.data"));
        DurableStore hidden = create(hiddenMap, hiddenData);
        create(activeMap, activeData);
        DurableStore active = DurableStore.open(
                new Gate(new ObservedDevice(activeMap.device(), new ObservedDevice.Observer() {
                    @Override
                    public void beforeWrite() {
                        shown = showsLast(hiddenMap, hiddenData);
                    }
                })),
                activeData);
        Gate disk = new Gate(new MemoryDevice(SIZE));
        for (int round = 0; round < ROUNDS; round++) {
            // Dropping is quick for the active buffer and slow for the hidden one.
            active.hold(CLUSTERS - 1, CLUSTERS);
            hidden.hold(0, CLUSTERS);
            hidden.kept().set(0, CLUSTERS);
            Layers layers = Layers.over(
                    disk,
                    BeforeImages.of(BufferOverlay.open("hidden", disk, hidden, ByteBudget.unlimited())),
                    active,
                    ByteBudget.unlimited());
            layers.flush();
            dropAndFlush(layers, activeMap, activeData);
        }
    }

    private void dropAndFlush(Layers layers, Gate activeMap, Gate activeData) throws Exception {
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            Future<?> drop = threads.submit(() -> layers.drop(0, SIZE));
            boolean over;
            do {
                over = drop.isDone();
                layers.flush();
                assertTrue(
                        showsLast(activeMap, activeData) || !shown, "a power cut would show the hidden buffer's bytes");
            } while (!over);
            drop.get();
        }
        assertFalse(showsLast(activeMap, activeData), "nothing was dropped");
    }

    private FileDevice file(String name) throws BlockException {
        FileDevice made =
                FileDevice.create(FileOptions.of(directory.resolve(name)).with(CacheMode.UNSAFE), 0);
        files.add(made);
        return made;
    }

    private static DurableStore create(Gate map, Gate data) throws BlockException {
        DurableStore.create(map, data, MapHeader.create(SIZE, Layers.CLUSTER_BYTES, "", "", ""));
        return DurableStore.open(map, data);
    }

    /// Whether a restart would find the last cluster in the map.
    private static boolean showsLast(Gate map, Gate data) {
        try {
            return DurableStore.open(map, data).held().get(CLUSTERS - 1);
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }
}
