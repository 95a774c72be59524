package dev.lockstep.colo.cells;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredStates;
import dev.lockstep.colo.machine.SyncMode;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.AnnotatedElementContext;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.io.TempDirFactory;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.MethodSource;

/// Runs every command on every stored state, with real nodes that start, join and fail over. The expected result is
/// the cell of `docs/design/stored-states.md` that the test is named after.
@Slow
class StoredStateTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String ON_DISK = "buffers on disk";

    /// States in which `colo secondary` without `--force` is rejected or continues as a primary.
    private static final Set<String> NO_SECONDARY =
            Set.of("primary, standalone, clean", "failing over, buffers in memory", "promoted");

    private static final Map<String, Optional<DurableRecord>> OURS = StoredStates.of(new Nonce(2, 2));
    private static final Map<String, Optional<DurableRecord>> THEIRS = StoredStates.of(new Nonce(3, 3));

    @TempDir(factory = InMemory.class)
    Path directory;

    private NodeFixture fixture;

    /// Keeps the files in memory. These tests sync thousands of times and do not depend on how long that takes.
    static final class InMemory implements TempDirFactory {
        private static final Path MEMORY = Path.of("/dev/shm");

        @Override
        public Path createTempDirectory(AnnotatedElementContext element, ExtensionContext extension)
                throws IOException {
            return Files.isWritable(MEMORY)
                    ? Files.createTempDirectory(MEMORY, "lockstep")
                    : Files.createTempDirectory("lockstep");
        }
    }

    @BeforeEach
    void make() throws IOException {
        fixture = new NodeFixture(directory);
    }

    static Stream<Cell> secondaryStarts() {
        return Cell.under("Starting").stream().filter(cell -> cell.number() <= 2);
    }

    static Stream<Cell> primaryStarts() {
        return Cell.under("Starting").stream().filter(cell -> cell.number() > 2);
    }

    static Stream<Cell> joins() {
        return Cell.under("Joining without `--sync`").stream();
    }

    static Stream<Cell> copies() {
        return Cell.under("Joining with `--sync full` and without `--force`").stream();
    }

    static Stream<Cell> failovers() {
        return Cell.under("Failing over a secondary after its restart").stream();
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("secondaryStarts")
    void a_secondary_starts(Cell cell) throws Exception {
        boolean force = cell.number() == 2;
        Optional<DurableRecord> before = store("S", OURS, cell.row());
        if (cell.isRefused()) {
            assertRefused(cell.reason(), () -> fixture.secondary("S", force).close());
            assertEquals(before, fixture.stored("S"));
            return;
        }
        try (Side node = secondary(cell, force)) {
            boolean expectPrimary = cell.outcome().startsWith("continues as the primary");
            assertEquals(
                    expectPrimary ? Role.PRIMARY : Role.SECONDARY, node.status().role());
            String state = node.status().state().label();
            boolean committed = expectPrimary && cell.row().endsWith(ON_DISK) && state.equals("degraded");
            assertTrue(committed || cell.outcome().contains("`" + state + "`"), state);
            if (cell.row().endsWith(ON_DISK)) {
                assertEquals(NodeFixture.BUFFERED_BYTE, NodeFixture.guestReads(node));
                await().atMost(TIMEOUT).until(() -> node.status().state() == State.DEGRADED);
                byte onDisk = expectPrimary ? NodeFixture.BUFFERED_BYTE : NodeFixture.SECONDARY_BYTE;
                assertEquals(onDisk, fixture.diskHolds("S"));
            } else if (expectPrimary || cell.row().equals("secondary, clean")) {
                assertEquals(NodeFixture.SECONDARY_BYTE, NodeFixture.guestReads(node));
            } else {
                assertThrows(BlockException.class, () -> NodeFixture.guestReads(node));
            }
        }
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("primaryStarts")
    void a_primary_starts_with_an_unreachable_secondary(Cell cell) throws Exception {
        boolean force = cell.number() == 4;
        Optional<DurableRecord> before = store("P", OURS, cell.row());
        if (cell.isRefused()) {
            assertRefused(cell.reason(), () -> start("P", SyncMode.UNSPECIFIED, force));
            assertEquals(before, fixture.stored("P"));
        } else if (cell.outcome().endsWith("exits")) {
            assertRefused("", () -> start("P", SyncMode.UNSPECIFIED, force));
            assertEquals(before, fixture.stored("P"));
        } else {
            assertTrue(cell.outcome().endsWith("serves without it"), cell.outcome());
            try (Side node = fixture.primary("P", SyncMode.UNSPECIFIED, force)) {
                assertEquals(NodeFixture.PRIMARY_BYTE, NodeFixture.guestReads(node));
                await().atMost(TIMEOUT).until(() -> node.status().state() == State.DEGRADED);
                assertFalse(node.status().inSync());
                assertNull(requireNonNull(node.status().peer()).lastHeardMs());
            }
            assertRefused("", () -> start("P", SyncMode.FULL, force));
        }
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("joins")
    void a_pair_joins_without_a_sync_option(Cell cell) throws Exception {
        store("P", OURS, cell.row());
        store("S", THEIRS, cell.column());
        try (Side secondary = fixture.secondary("S", NO_SECONDARY.contains(cell.column()))) {
            if (cell.isRefused()) {
                assertRefusedByPair(cell.reason(), SyncMode.UNSPECIFIED, secondary);
                return;
            }
            try (Side primary = fixture.primary("P", SyncMode.UNSPECIFIED, false)) {
                assertPaired(primary, secondary, NodeFixture.SECONDARY_BYTE);
            }
        }
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("copies")
    void a_pair_joins_by_a_full_copy(Cell cell) throws Exception {
        store("P", OURS, cell.row());
        store("S", THEIRS, cell.column());
        if (NO_SECONDARY.contains(cell.column())) {
            overwriteBySecondForce();
            return;
        }
        if (!cell.isRefused() && List.of(cell.row(), cell.column()).contains("nothing")) {
            try (Side secondary = fixture.secondary("S", false)) {
                assertRefusedByPair("has data that this node's disk lacks", SyncMode.FULL, secondary);
            }
            fixture.fill("S", (byte) 0);
        }
        try (Side secondary = fixture.secondary("S", false)) {
            if (cell.isRefused()) {
                assertRefusedByPair(cell.reason(), SyncMode.FULL, secondary);
            }
            try (Side primary = fixture.primary("P", SyncMode.FULL, cell.isRefused())) {
                assertPaired(primary, secondary, NodeFixture.PRIMARY_BYTE);
                assertTrue(fixture.disksEqual());
            }
        }
    }

    /// A diverged node discards its history when it is started with `--force`. The primary then needs no `--force`.
    private void overwriteBySecondForce() throws Exception {
        try (Side secondary = fixture.secondary("S", true);
                Side primary = fixture.primary("P", SyncMode.FULL, false)) {
            assertPaired(primary, secondary, NodeFixture.PRIMARY_BYTE);
            assertTrue(fixture.disksEqual());
        }
    }

    @ParameterizedTest(name = "{0}, but --sync none")
    @MethodSource("copies")
    void a_pair_joins_when_the_operator_confirms_the_disks(Cell cell) throws Exception {
        store("P", OURS, cell.row());
        store("S", THEIRS, cell.column());
        boolean allowOverwrite = NO_SECONDARY.contains(cell.column());
        try (Side secondary = fixture.secondary("S", allowOverwrite)) {
            boolean refused = cell.isRefused() && !allowOverwrite;
            if (refused) {
                assertRefusedByPair(cell.reason(), SyncMode.NONE, secondary);
            }
            try (Side primary = fixture.primary("P", SyncMode.NONE, refused)) {
                assertPaired(primary, secondary, NodeFixture.SECONDARY_BYTE);
            }
        }
    }

    @ParameterizedTest
    @EnumSource(SyncMode.class)
    void a_promoted_node_that_is_serving_rejects_every_join(SyncMode sync) throws Exception {
        Optional<DurableRecord> before = store("P", OURS, "primary, paired, clean");
        store("S", THEIRS, "promoted");
        try (Side promoted = fixture.secondary("S", false)) {
            assertRefused("a primary itself", () -> start("P", sync, true));
            assertEquals(before, fixture.stored("P"));
            assertEquals(Role.PRIMARY, promoted.status().role());
            assertEquals(NodeFixture.SECONDARY_BYTE, NodeFixture.guestReads(promoted));
        }
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("failovers")
    void a_restarted_secondary_fails_over(Cell cell) throws Exception {
        store("S", OURS, cell.row());
        FailoverTo to = cell.column().contains("latest") ? FailoverTo.LATEST : FailoverTo.CHECKPOINT;
        boolean force = cell.column().contains("--force");
        boolean startForce = cell.row().contains("alone") || NO_SECONDARY.contains(cell.row());
        boolean kept = cell.row().endsWith(ON_DISK) && to == FailoverTo.CHECKPOINT;
        byte served = kept ? NodeFixture.BUFFERED_BYTE : NodeFixture.SECONDARY_BYTE;
        try (Side node = secondary(cell, startForce)) {
            if (cell.isRefused()) {
                assertRefused(cell.reason(), () -> node.failover(to, force));
                assertEquals(Role.SECONDARY, node.status().role());
                return;
            }
            assertNull(node.failover(to, force).lastHeardMs());
            assertEquals(Role.PRIMARY, node.status().role());
            assertEquals(served, NodeFixture.guestReads(node));
            await().atMost(TIMEOUT).until(() -> node.status().state() == State.DEGRADED);
            assertEquals(served, fixture.diskHolds("S"));
            assertRefused("", () -> node.failover(to, true));
        }
    }

    @ParameterizedTest
    @EnumSource(FailoverTo.class)
    void a_record_of_durable_buffers_is_not_trusted_without_them(FailoverTo to) throws Exception {
        store("S", OURS, "secondary, unclean, buffers on disk");
        try (Side node = fixture.secondary("S", false)) {
            assertThrows(BlockException.class, () -> NodeFixture.guestReads(node));
            assertRefused("", () -> node.failover(to, false));
            assertRefused("no checkpoint", () -> node.failover(FailoverTo.CHECKPOINT, true));
        }
        store("P", OURS, "failing over, buffers on disk");
        assertRefused(
                "a failover was interrupted",
                () -> fixture.secondary("P", false).close());
    }

    @Test
    void missing_durable_buffers_are_not_trusted() throws Exception {
        Optional<DurableRecord> record = store("S", OURS, "secondary, unclean, buffers on disk");
        fixture.buffer(record.orElseThrow().at(record.get().epoch() + 1));
        try (Side node = fixture.durableSecondary("S", false)) {
            assertThrows(BlockException.class, () -> NodeFixture.guestReads(node));
            assertRefused("no checkpoint", () -> node.failover(FailoverTo.CHECKPOINT, true));
        }
        store("P", OURS, "failing over, buffers on disk");
        assertRefused(
                "a failover was interrupted",
                () -> fixture.durableSecondary("P", false).close());
    }

    /// Starts a secondary with the kind of buffers that the cell's record names.
    private Side secondary(Cell cell, boolean force) throws Exception {
        if (!cell.row().endsWith(ON_DISK)) {
            return fixture.secondary("S", force);
        }
        fixture.buffer(fixture.stored("S").orElseThrow());
        return fixture.durableSecondary("S", force);
    }

    private Optional<DurableRecord> store(String host, Map<String, Optional<DurableRecord>> states, String name)
            throws IOException {
        Optional<DurableRecord> record = states.getOrDefault(name, Optional.empty());
        assertEquals(name.equals("nothing"), record.isEmpty(), name);
        fixture.store(host, record);
        return record;
    }

    private void start(String host, SyncMode sync, boolean force) throws Exception {
        fixture.primary(host, sync, force).close();
    }

    /// Asserts that the primary exits with the reason and the remedies, and that neither node has changed.
    private void assertRefusedByPair(String reason, SyncMode sync, Side secondary) throws Exception {
        String generation = String.valueOf(secondary.status().generation());
        long epoch = secondary.status().epoch();
        Optional<DurableRecord> before = fixture.stored("P");
        assertRefused(reason, () -> start("P", sync, false));
        assertEquals(before, fixture.stored("P"));
        assertEquals(generation, String.valueOf(secondary.status().generation()));
        assertEquals(epoch, secondary.status().epoch());
        assertEquals(Role.SECONDARY, secondary.status().role());
    }

    private static void assertRefused(String reason, Executable start) {
        String output = String.valueOf(assertThrows(IOException.class, start).getMessage());
        assertTrue(output.contains(reason), output);
        assertFalse(output.contains("\n"), output);
        assertTrue(reason.isEmpty() || output.length() > reason.length(), "no choice in: " + output);
    }

    /// Asserts that both nodes run, that a checkpoint reaches both, and that both guests read the expected data.
    private static void assertPaired(Side primary, Side secondary, byte seen) throws Exception {
        await().atMost(TIMEOUT).until(() -> primary.status().state() == State.RUNNING);
        assertEquals(State.RUNNING, secondary.status().state());
        assertTrue(primary.status().inSync());
        // After a join, a secondary learns its peer's address from the first heartbeat.
        await().atMost(TIMEOUT).until(() -> secondary.status().peer() != null);
        for (Side node : List.of(primary, secondary)) {
            await().atMost(TIMEOUT).until(() -> hasHeartbeat(node));
        }
        assertEquals(primary.status().generation(), secondary.status().generation());
        assertEquals(primary.status().epoch(), secondary.status().epoch());
        assertEquals(primary.checkpoint(), secondary.status().epoch());
        assertEquals(NodeFixture.PRIMARY_BYTE, NodeFixture.guestReads(primary));
        assertEquals(seen, NodeFixture.guestReads(secondary));
    }

    /// The first heartbeat arrives shortly after the join.
    private static boolean hasHeartbeat(Side node) {
        Status.Peer peer = node.status().peer();
        return peer != null && peer.lastHeardMs() != null;
    }
}
