package dev.lockstep.colo.tracking;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Optional;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the write-intent bitmap on a file whose flushes start to fail permanently.
class PairIntentLogTest {
    private static final Optional<Nonce> LAST_SYNCED = Optional.of(new Nonce(1, 2));
    private static final long DISK_BYTES = 1L << 30;

    @TempDir
    Path directory;

    private final FaultDevice device = new FaultDevice(new Gate(new MemoryDevice(1 << 20)));
    private Path file;
    private PairIntentLog log;
    private FaultDevice.Rule broken;

    @BeforeEach
    void begin() throws IOException {
        file = Files.createFile(directory.resolve("disk.regions"));
        log = new PairIntentLog(file, WriteIntentFile.open(device, DISK_BYTES), IoGuard.NONE, DISK_BYTES);
        assertTrue(log.rebase(LAST_SYNCED, false));
        log.clear(0, DISK_BYTES / WriteIntentFile.REGION_BYTES);
        log.flush();
        broken = device.add(Fault.error(Kind.IO).on(Operation.FLUSH));
    }

    @Test
    void a_new_baseline_keeps_the_marks_unless_the_peer_may_differ_everywhere() throws BlockException {
        broken.remove();
        long regions = DISK_BYTES / WriteIntentFile.REGION_BYTES;
        log.mark(0, 1);
        assertTrue(log.rebase(Optional.of(new Nonce(5, 6)), false));
        assertEquals(1, log.marked(0, regions).cardinality());
        assertTrue(log.rebase(Optional.of(new Nonce(7, 8)), true));
        assertEquals(regions, log.marked(0, regions).cardinality());
    }

    @Test
    void a_write_succeeds_even_if_it_cannot_be_marked() throws BlockException {
        log.mark(0, 1);
        assertAbandoned();
    }

    @Test
    void the_state_is_stored_even_if_the_bitmap_cannot_be_rebased() throws BlockException {
        assertFalse(log.rebase(Optional.of(new Nonce(3, 4)), false));
        assertAbandoned();
    }

    @Test
    void a_locked_bitmap_is_not_deleted() throws IOException {
        Path locked = directory.resolve("locked.regions");
        try (var _ = WriteIntentFile.open(locked, DISK_BYTES)) {
            assertThrows(IOException.class, () -> PairIntentLog.open(locked, 0, IoGuard.NONE, DISK_BYTES));
            assertTrue(Files.exists(locked));
        }
    }

    @Test
    void a_bitmap_keeps_its_baseline_unless_its_label_is_lower_than_the_stored_one() throws IOException {
        Path labelled = directory.resolve("labelled.regions");
        long label;
        try (PairIntentLog first = open(labelled, 7)) {
            label = first.advanceLabel(7);
            assertTrue(first.rebase(LAST_SYNCED, false));
            first.clear(0, 1);
            first.flush();
        }
        // A crash can come between the stores of the bitmap and of the state file.
        for (long stored : new long[] {0, 7, label}) {
            try (PairIntentLog current = open(labelled, stored)) {
                assertEquals(LAST_SYNCED, current.lastSyncedGeneration());
            }
        }
        try (PairIntentLog older = open(labelled, label + 1)) {
            assertEquals(Optional.empty(), older.lastSyncedGeneration());
            assertEquals(DISK_BYTES / WriteIntentFile.REGION_BYTES, older.markedRegions());
        }
    }

    @Test
    void the_first_and_a_closed_record_get_a_new_label_even_without_a_bitmap() throws IOException {
        for (PairIntentLog bitmap : new PairIntentLog[] {open(directory.resolve("labelled.regions"), 7), null}) {
            try (OutOfSyncTracker tracker = new OutOfSyncTracker(DISK_BYTES, bitmap)) {
                assertEquals(8, tracker.beforeStore(7, false));
                assertEquals(8, tracker.beforeStore(8, false));
                assertEquals(9, tracker.beforeStore(8, true));
            }
        }
    }

    @Test
    void a_link_survives_a_stop_and_a_missing_target() throws IOException {
        Path target = Files.createFile(directory.resolve("target"));
        Path link = Files.createSymbolicLink(directory.resolve("link.regions"), target);
        open(link, 0).close();
        Files.delete(target);

        IOException refused = assertThrows(IOException.class, () -> open(link, 0));

        assertTrue(refused.toString().contains("a link to a missing file"), refused.toString());
        assertTrue(Files.isSymbolicLink(link));
    }

    private static PairIntentLog open(Path path, long label) throws IOException {
        return Objects.requireNonNull(PairIntentLog.open(path, label, IoGuard.NONE, DISK_BYTES, 1 << 20));
    }

    private void assertAbandoned() {
        assertTrue(log.markNow(DISK_BYTES / 2, 1));
        assertEquals(Optional.empty(), log.lastSyncedGeneration());
        assertFalse(Files.exists(file), "the next process would trust the bitmap");
    }
}
