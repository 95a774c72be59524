package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class LastStateTest {
    @TempDir
    private Path directory;

    @Test
    void a_stop_on_a_full_drive_is_not_a_change() throws IOException {
        Path image = Files.writeString(directory.resolve("a.raw"), "data");
        Path log = Files.createFile(directory.resolve("a.raw.repagent"));
        Files.createFile(directory.resolve("a.raw.repagent.closed"));
        assertFalse(new LastState(image).isOutdated(log));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_modified_backing_image_is_a_change(boolean hasCrashed) throws IOException {
        Path base = Files.write(directory.resolve("base"), new byte[512]);
        Path image = Files.write(directory.resolve("top"), new byte[512]);
        Path log = Files.createFile(directory.resolve("top.repagent"));
        Graph graph = new Graph();
        Map<String, Gate> children = new HashMap<>();
        for (var child : Map.of("file", image, "backing", base).entrySet()) {
            Node leaf = new Node(child.getKey(), "file", child.getValue().toString(), new MemoryDevice(512), Map.of());
            graph.add(leaf);
            children.put(child.getKey(), graph.connect(leaf, true));
        }
        Node top = new Node("top", "qcow2", image.toString(), new MemoryDevice(512), children);
        graph.add(top);
        LastState state = new LastState(image);
        state.includeFilesOf(graph.connect(top, true));
        state.follow(log);
        if (!hasCrashed) {
            state.close();
        }
        assertFalse(state.isOutdated(log));
        Files.setLastModifiedTime(base, FileTime.from(Instant.now().plusSeconds(60)));
        assertTrue(state.isOutdated(log));
    }

    @Test
    void a_backup_that_is_restored_with_its_times_after_a_crash_is_a_change() throws IOException {
        Path backup = Files.writeString(directory.resolve("backup"), "old");
        Path image = Files.writeString(directory.resolve("a.raw"), "new");
        Path log = Files.createFile(directory.resolve("a.raw.repagent"));
        assertFalse(new LastState(image, Duration.ZERO).isOutdated(log));
        await().untilAsserted(() -> {
            Files.copy(backup, image, StandardCopyOption.REPLACE_EXISTING, StandardCopyOption.COPY_ATTRIBUTES);
            assertTrue(new LastState(image, Duration.ZERO).isOutdated(log));
        });
    }
}
