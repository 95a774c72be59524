package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Backups of a quorum, whose dirty bitmaps are in its state.
@Slow
class QuorumBackupTest {
    private static final int CLUSTER = 64 << 10;
    private static final int SIZE = 16 * CLUSTER;

    @TempDir
    Path tempDir;

    @SuppressWarnings("NullAway.Init")
    private Backups backups;

    @BeforeEach
    void createChildren() throws IOException {
        backups = new Backups(tempDir.resolve("repo"));
        for (String child : List.of("a", "b", "c")) {
            fill(child, 1);
        }
    }

    private void fill(String child, int value) throws IOException {
        byte[] data = new byte[SIZE];
        Arrays.fill(data, (byte) value);
        Files.write(tempDir.resolve(child), data);
    }

    private String quorum(int threshold, String... children) {
        return Stream.of(children)
                .map(it -> "{'driver': 'file', 'filename': '%s'}".formatted(tempDir.resolve(it)))
                .collect(Collectors.joining(
                        ", ", "'driver': 'quorum', 'vote-threshold': %d, 'children': [".formatted(threshold), "]"));
    }

    /// Exports a node as `disk`.
    private ServedDisks serve(String options) throws Exception {
        ServedDisks disks = new ServedDisks(tempDir);
        disks.execute("blockdev-add", "{'node-name': 'top', %s}".formatted(options));
        disks.execute(
                "block-export-add",
                "{'type': 'nbd', 'id': 'disk', 'name': 'disk', 'node-name': 'top', 'writable': true}");
        return disks;
    }

    /// Takes a backup, and then changes one cluster.
    private String backUpAndWrite(String options) throws Exception {
        try (ServedDisks disks = serve(options)) {
            String type = backups.run(disks.address, disks.uri("disk"));
            int count = backups.ids().size();
            Backups.write(disks.uri("disk"), (long) count * CLUSTER, 100, 10 + count);
            return type;
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"%s", "'driver': 'raw', 'file': {%s}"})
    void increments_continue_after_restarts_with_other_children(String above) throws Exception {
        assertEquals("full", backUpAndWrite(above.formatted(quorum(2, "a", "b", "c"))));
        assertEquals("incremental", backUpAndWrite(above.formatted(quorum(2, "missing", "c", "b"))));
        assertEquals("incremental", backUpAndWrite(above.formatted(quorum(2, "a", "missing", "c"))));
        // The last cluster is always copied.
        assertEquals(2 * CLUSTER, backups.ownBytes(3, "disk"));
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    void increments_continue_after_a_growth_and_can_be_merged() throws Exception {
        String mirror = quorum(1, "a", "b");
        for (int size : List.of(SIZE + 512, 3 * SIZE)) {
            backUpAndWrite(mirror);
            try (ServedDisks disks = serve(mirror)) {
                disks.execute("block_resize", "{'node-name': 'top', 'size': %d}".formatted(size));
                Backups.write(disks.uri("disk"), size - 100, 100, 7);
            }
        }
        assertEquals("incremental", backUpAndWrite(mirror));
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
        backups.assertSucceeds("verify");
        backups.compacts = true;
        backups.prune(new RepositoryFiles(), 1, 3);
        assertEquals(List.of(1, 3), backups.assertRestorable());
        backups.prune(new RepositoryFiles(), 3);
        assertEquals(List.of(3), backups.assertRestorable());
    }

    @Test
    void each_repository_has_its_own_increments() throws Exception {
        Backups first = backups;
        Backups second = new Backups(tempDir.resolve("second"));
        for (String expected : List.of("full", "incremental")) {
            for (Backups repository : List.of(first, second)) {
                backups = repository;
                assertEquals(expected, backUpAndWrite(quorum(2, "a", "b", "c")));
                backups.assertRestorable();
            }
        }
    }

    @Test
    void the_writes_of_another_program_are_copied() throws Exception {
        backUpAndWrite(quorum(1, "a", "b"));
        fill("a", 2);
        fill("b", 2);
        backUpAndWrite(quorum(1, "a", "b"));
        assertEquals(List.of(1, 2), backups.assertRestorable());
    }

    @Test
    void the_loser_of_a_split_brain_is_undone_in_the_next_backup() throws Exception {
        backUpAndWrite(quorum(1, "a", "b"));
        backUpAndWrite(quorum(1, "a", "missing"));
        try (ServedDisks disks = serve(quorum(1, "missing", "b") + ", 'prefer': '%s/b'".formatted(tempDir))) {
            Backups.write(disks.uri("disk"), 9L * CLUSTER, 100, 9);
        }
        backUpAndWrite(quorum(1, "a", "b") + ", 'prefer': '%s/b'".formatted(tempDir));
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    @Test
    void a_history_follows_the_uuid_without_a_bitmap() throws Exception {
        backUpAndWrite(quorum(1, "a", "b"));
        try (ServedDisks disks = serve(quorum(1, "b", "a"))) {
            String bitmap = backups.manifest().heads().getFirst().bitmaps().getFirst();
            disks.execute("block-dirty-bitmap-remove", "{'node': 'top', 'name': '%s'}".formatted(bitmap));
        }
        assertEquals("full", backUpAndWrite(quorum(1, "b", "a")));
        assertEquals(1, backups.manifest().heads().size());
        fill("d", 1);
        IOException refusal = assertThrows(IOException.class, () -> backUpAndWrite(quorum(1, "c", "d")));
        assertTrue(refusal.toString().contains("--same-disk"), refusal::toString);
    }
}
