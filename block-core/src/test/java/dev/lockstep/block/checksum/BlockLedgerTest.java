package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.BlockLedger.RUNS_MAX;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

class BlockLedgerTest {
    /// Returns a ledger in which writes have split one range, so that the even blocks have the entries.
    private static BlockLedger fragmented(int runs, Entry... entries) {
        BlockLedger ledger = new BlockLedger();
        for (Entry entry : entries) {
            ledger.add(entry, 0, 2L * runs);
            for (long block = 1; block < 2L * runs; block += 2) {
                ledger.remove(entry, block, block + 1);
            }
        }
        return ledger;
    }

    private static BlockLedger restart(BlockLedger ledger) throws BlockException {
        HostFile file = HostFile.ofData(new Gate(new MemoryDevice(ChecksumHeader.BYTES)));
        new ChecksumHeader(0, 0, 0, false, false, false, BlockLedger.Trust.NONE, ledger.save(), ledger.wrongData())
                .write(file);
        BlockLedger restarted = new BlockLedger();
        restarted.load(ChecksumHeader.read(file).orElseThrow().entries());
        return restarted;
    }

    @Test
    void rewritten_blocks_stay_readable_while_the_header_has_space() throws BlockException {
        BlockLedger ledger = fragmented(3 * RUNS_MAX, Entry.LOST, Entry.UNCHECKED, Entry.UNSETTLED);
        BlockLedger restarted = restart(ledger);
        assertEquals(BlockState.GOOD, restarted.judge(1, true));
        assertEquals(ledger.faults(), restarted.faults());
    }

    @Test
    void a_new_member_accepts_as_many_lost_ranges_as_a_primary_allows() throws BlockException {
        BlockLedger ledger = new BlockLedger();
        for (long run = 0; run <= BlockLedger.SPLIT_RUNS_MAX; run++) {
            assertTrue(ledger.add(Entry.LOST, 2 * run, 2 * run + 1));
            ledger.add(Entry.DAMAGED, 2 * run, 2 * run + 1);
        }
        assertEquals(ledger.faults(), restart(ledger).faults());
    }

    @Test
    void a_full_header_keeps_every_lost_block() throws BlockException {
        for (int runs : new int[] {RUNS_MAX, RUNS_MAX + 1}) {
            BlockLedger ledger = fragmented(runs, Entry.values());
            LongStream.range(0, runs).forEach(run -> ledger.noteWrongData(2 * run, 1));
            BlockLedger restarted = restart(ledger);
            assertTrue(LongStream.range(0, runs).allMatch(run -> restarted.has(Entry.LOST, 2 * run)));
            assertTrue(LongStream.range(0, runs).noneMatch(run -> restarted.has(Entry.UNDECIDED, 2 * run + 1)));
        }
    }
}
