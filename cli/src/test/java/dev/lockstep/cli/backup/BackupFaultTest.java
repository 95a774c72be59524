package dev.lockstep.cli.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Interrupts `run` and `prune` at each of their I/Os in turn, and restores every listed backup afterwards.
@Slow
@Order(1)
@Execution(ExecutionMode.CONCURRENT)
class BackupFaultTest {
    private static final int CLUSTER = 64 << 10;

    @TempDir
    Path tempDir;

    /// Fails from a given operation on.
    ///
    /// A kill fails every later file operation and monitor command, so no clean-up takes effect, and
    /// leaves half of an interrupted write. A full disk fails only what may need space.
    private static final class Faults extends RepositoryFiles {
        private final AtomicInteger left;
        private final boolean kill;

        /// The files whose deletion makes a full disk usable again.
        List<String> freeing = List.of();

        /// Whether the disk has no space for data from the start, although it can create empty files.
        boolean isFull;

        private volatile boolean isFreed;

        Faults(int successful, boolean kill) {
            left = new AtomicInteger(successful);
            this.kill = kill;
        }

        boolean fired() {
            return left.get() < 0;
        }

        void operation(boolean needsSpace) throws BlockException {
            if (!isFreed && (kill || needsSpace) && left.decrementAndGet() < 0) {
                throw new BlockException(BlockException.Kind.NO_SPACE, "injected fault");
            }
        }

        @Override
        public BlockDevice create(Path file) throws IOException {
            operation(true);
            return new ResizableFilter(super.create(file)) {
                @Override
                public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                    operation(true);
                    super.write(offset, source, flags);
                }

                @Override
                public boolean writeNow(long offset, ByteBuffer source) {
                    return false;
                }

                @Override
                public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
                    operation(true);
                    super.zero(offset, length, flags);
                }

                @Override
                public void flush() throws BlockException {
                    operation(true);
                    super.flush();
                }

                @Override
                public void close() throws BlockException {
                    child.close();
                }
            };
        }

        @Override
        public void write(Path file, byte[] bytes) throws IOException {
            if (isFull && bytes.length > 0) {
                throw new BlockException(BlockException.Kind.NO_SPACE, "injected fault");
            }
            operation(true);
            super.write(file, Arrays.copyOf(bytes, bytes.length / 2));
            operation(true);
            super.write(file, bytes);
        }

        @Override
        public void rename(Path from, Path to) throws IOException {
            operation(true);
            super.rename(from, to);
        }

        @Override
        public void delete(Path file) throws IOException {
            operation(false);
            super.delete(file);
            isFreed |= !kill && fired() && freeing.contains(String.valueOf(file.getFileName()));
        }

        @Override
        public void syncDirectory(Path file) throws IOException {
            operation(true);
            super.syncDirectory(file);
        }

        Server around(Server server) {
            return new Server() {
                @Override
                public Address address() {
                    return server.address();
                }

                @Override
                public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
                    operation(false);
                    return server.execute(command, arguments);
                }

                @Override
                public void awaitChange() throws InterruptedException {
                    server.awaitChange();
                }

                @Override
                public Server connectPeer(Address monitor) throws IOException, InterruptedException {
                    return around(server.connectPeer(monitor));
                }

                @Override
                public void close() {
                    server.close();
                }
            };
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void an_interrupted_run_loses_no_backup_and_no_write(boolean kill) throws Exception {
        Files.write(tempDir.resolve("a.raw"), new byte[4 * CLUSTER]);
        Backups backups = new Backups(tempDir.resolve("repo"));
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw");
                Server server = Backups.connect(disks.address)) {
            NbdUri disk = disks.uri("a");
            assertEquals("full", backups.run(disks.address, disk));
            int step = 0;
            for (boolean fired = true; fired; step += Rounds.stride(3)) {
                int before = backups.manifest().nextId() - 1;
                Backups.write(disk, (long) (step % 4) * CLUSTER, 512, step + 1);
                Faults faults = new Faults(step, kill);
                boolean succeeded = true;
                try {
                    backups.run(faults.around(server), faults, 0, disk);
                } catch (IOException e) {
                    assertTrue(faults.fired(), e::toString);
                    succeeded = false;
                }
                fired = faults.fired();
                List<Integer> listed = backups.assertRestorable();
                assertTrue(listed.contains(before) && (!succeeded || listed.contains(before + 1)), listed::toString);

                assertEquals("incremental", backups.run(disks.address, disk), backups.reported::toString);
                int newest = backups.assertRestorable().getLast();
                assertEquals(0, server.query("query-jobs").size());
                assertEquals(2, server.nodes().size());
                assertEquals(
                        3,
                        server.query("query-named-block-nodes")
                                .findPath("dirty-bitmaps")
                                .size());
                assertEquals(listed.size() + 1, backups.imageFiles().size());
                backups.prune(new RepositoryFiles(), newest);
            }
            assertTrue(step > 10, "steps: " + step);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"killed", "full", "stays full", "killed while full"})
    void an_interrupted_prune_loses_no_listed_backup_and_can_be_repeated(String fault) throws Exception {
        Files.write(tempDir.resolve("a.raw"), new byte[3 * CLUSTER]);
        Backups original = new Backups(tempDir.resolve("original"));
        // Only whole chains are deleted without free space.
        original.full = fault.equals("killed while full");
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            for (int id = 1; id <= 6; id++) {
                Backups.write(disks.uri("a"), (long) (id % 3) * CLUSTER, CLUSTER, id == 4 ? 0 : id);
                original.run(disks.address, disks.uri("a"));
            }
        }
        int step = 0;
        int stride = fault.equals("killed while full") ? 1 : Rounds.stride(3);
        for (boolean fired = true; fired; step += stride) {
            Backups backups = new Backups(Files.createDirectory(tempDir.resolve("repo" + step)));
            backups.expected.putAll(original.expected);
            for (String file : Stream.concat(Stream.of("manifest.json"), original.imageFiles().stream())
                    .toList()) {
                Files.copy(original.directory.resolve(file), backups.directory.resolve(file));
            }
            Faults faults = new Faults(step, fault.startsWith("killed"));
            faults.isFull = fault.equals("killed while full");
            faults.freeing = fault.equals("full") ? List.copyOf(original.imageFiles()) : List.of();
            try {
                backups.prune(faults, 2, 5, 6);
            } catch (IOException e) {
                assertTrue(faults.fired() || faults.isFull, e::toString);
            }
            fired = faults.fired();
            assertTrue(backups.assertRestorable().containsAll(List.of(2, 5, 6)));

            backups.prune(new RepositoryFiles(), 2, 5, 6);
            assertEquals(List.of(2, 5, 6), backups.assertRestorable());
            assertEquals(List.of("000002-a.qcow2", "000005-a.qcow2", "000006-a.qcow2"), backups.imageFiles());
        }
        assertTrue(step > (fault.equals("killed while full") ? 5 : 20), "steps: " + step);
    }

    @Test
    void each_prune_frees_space_although_another_program_takes_it_at_once() throws Exception {
        Files.write(tempDir.resolve("a.raw"), new byte[CLUSTER]);
        Backups backups = new Backups(tempDir.resolve("repo"));
        backups.full = true;
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            for (int id = 1; id <= 3; id++) {
                backups.run(disks.address, disks.uri("a"));
            }
        }
        Faults faults = new Faults(Integer.MAX_VALUE, false);
        faults.isFull = true;
        for (List<Integer> kept : List.of(List.of(2, 3), List.of(3))) {
            assertThrows(IOException.class, () -> backups.prune(faults, kept.toArray(Integer[]::new)));
            assertEquals(kept, backups.assertRestorable());
            assertEquals(kept.size(), backups.imageFiles().size());
        }
        backups.prune(new RepositoryFiles(), 3);
        try (Stream<Path> files = Files.list(backups.directory)) {
            assertEquals(3, files.count(), "the image, the manifest and the lock");
        }
        assertEquals(List.of(3), backups.assertRestorable());
    }

    @Test
    void a_tombstone_removes_no_new_backup_after_an_older_manifest_was_restored() throws Exception {
        Files.write(tempDir.resolve("a.raw"), new byte[CLUSTER]);
        Backups backups = new Backups(tempDir.resolve("repo"));
        backups.full = true;
        Path manifest = backups.directory.resolve("manifest.json");
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            backups.run(disks.address, disks.uri("a"));
            byte[] older = Files.readAllBytes(manifest);
            backups.run(disks.address, disks.uri("a"));
            backups.run(disks.address, disks.uri("a"));
            Faults faults = new Faults(Integer.MAX_VALUE, false);
            faults.isFull = true;
            assertThrows(IOException.class, () -> backups.prune(faults, 1, 3));
            Files.write(manifest, older);
            backups.run(disks.address, disks.uri("a"));
        }
        assertEquals(List.of(1, 4), backups.assertRestorable());
    }
}
