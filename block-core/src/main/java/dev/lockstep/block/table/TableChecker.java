package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Findings;
import dev.lockstep.block.format.MemoryBudget;
import dev.lockstep.block.format.Repair;
import java.util.Arrays;
import java.util.function.Consumer;

/// Checks that every block of an image is within the file and that no two overlap. A repair drops
/// entries that point outside the file. Overlaps are not repaired, because either entry could be the
/// wrong one.
public final class TableChecker {
    /// The heap memory allowed for block offsets.
    private static final long MEMORY_BYTES = Runtime.getRuntime().maxMemory() / 4;

    /// A repair commits after this many changes.
    private static final int COMMIT_EVERY = 1 << 16;

    private final TableMap map;
    private final TableLayout layout;
    private final Findings findings;
    private final MemoryBudget budget;
    private long[] places = new long[1 << 10];
    private int allocated;
    private long fragmented;
    private long packed;
    private long lost;

    private TableChecker(TableMap map, Consumer<String> listener) {
        this.map = map;
        this.layout = map.layout();
        findings = new Findings(listener);
        budget = new MemoryBudget(map.file().description(), MEMORY_BYTES);
    }

    /// Checks an image that is not in use.
    ///
    /// @param listener receives one message for each problem
    public static CheckResult check(TableMap map, Repair repair, Consumer<String> listener) throws BlockException {
        return new TableChecker(map, listener).run(repair);
    }

    private CheckResult run(Repair repair) throws BlockException {
        long blocks = Math.ceilDiv(map.size(), map.blockBytes());
        for (long block = 0; block < blocks; ) {
            long next = block + 1;
            try {
                checkBlock(block, repair);
                next = Math.max(next, block + map.blocksWithoutTable(block));
            } catch (BlockException e) {
                if (e.kind() != Kind.CORRUPT) {
                    throw e;
                }
                next = block + map.restOfTable(block);
                reportTable(block, repair);
            }
            block = next;
        }
        Arrays.sort(places, 0, allocated);
        for (int index = 1; index < allocated; index++) {
            if (places[index] - places[index - 1] < (packed > 0 ? 1 : map.blockBytes())) {
                findings.corruption("blocks overlap at 0x%x".formatted(places[index]));
            }
        }
        if (lost > 0) {
            map.commit();
        }
        return new CheckResult(
                findings.corruptions(),
                0,
                findings.readErrors(),
                lost,
                0,
                map.file().size(),
                blocks,
                allocated,
                fragmented,
                packed,
                lost);
    }

    /// Reports or drops a lower table with an invalid offset.
    private void reportTable(long block, Repair repair) throws BlockException {
        if (repair == Repair.ALL) {
            map.dropTable(block);
            lost++;
        } else {
            findings.corruption(String.valueOf(map.file().damage()));
        }
    }

    private void checkBlock(long block, Repair repair) throws BlockException {
        long entry = map.entry(block);
        Run.Kind kind = layout.kind(entry);
        if (kind != Run.Kind.DATA && kind != Run.Kind.PACKED) {
            return;
        }
        long place = layout.place(entry);
        if (place < layout.dataStart() || place >= map.file().size()) {
            if (repair == Repair.ALL) {
                map.put(block, layout.absent());
                lost++;
                if (lost % COMMIT_EVERY == 0) {
                    map.commit();
                }
            } else {
                findings.corruption("block %d has the invalid offset 0x%x".formatted(block, place));
            }
            return;
        }
        if (allocated == places.length) {
            budget.take((long) allocated * Long.BYTES);
            places = Arrays.copyOf(places, 2 * allocated);
        }
        long before = allocated == 0 ? -1 : places[allocated - 1];
        fragmented += before >= 0 && place != before + layout.prefixBytes() + map.blockBytes() ? 1 : 0;
        packed += kind == Run.Kind.PACKED ? 1 : 0;
        places[allocated++] = place;
    }
}
