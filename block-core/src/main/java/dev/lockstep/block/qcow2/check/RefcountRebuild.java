package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.RefcountBlock;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// Writes a new refcount structure without touching the old one. It is contiguous: the table, followed
/// by the blocks that have a non-zero refcount.
final class RefcountRebuild {
    private final CheckedFile image;
    private final Geometry geometry;
    private final References references;

    /// The numbers of the blocks, ascending.
    private List<Long> blocks = new ArrayList<>();

    private long tableClusters = 1;
    private long start;

    RefcountRebuild(CheckedFile image, References references) {
        this(image, references, image.header().refcountOrder());
    }

    /// @param order log2 of the new refcount width in bits, which must fit every refcount
    RefcountRebuild(CheckedFile image, References references, int order) {
        this.image = image;
        Geometry before = image.geometry();
        geometry = new Geometry(before.clusterBits(), before.extended(), order);
        this.references = references;
    }

    /// @param firstFree the lowest cluster that the new structure may use
    void run(long firstFree) throws BlockException {
        place(Math.max(1, firstFree));
        if (tableClusters << geometry.clusterBits() > Header.REFCOUNT_TABLE_BYTES_MAX) {
            throw new BlockException(
                    Kind.CORRUPT,
                    image.description()
                            + ": cannot rebuild the refcounts: clusters are in use at such high offsets that the refcount "
                            + "table would be too large");
        }
        write();
        image.sync();
        image.writeHeader(image.header()
                .but()
                .refcountOrder(geometry.refcountOrder())
                .refcountTable(start << geometry.clusterBits(), (int) tableClusters)
                .build());
        image.sync();
    }

    /// The structure counts its own clusters, so its position and size depend on each other. It is
    /// enlarged until it covers everything.
    private void place(long firstFree) {
        int perBlock = geometry.refcountsPerBlock();
        long length = 0;
        while (length < tableClusters + blocks.size()) {
            length = tableClusters + blocks.size();
            start = freeRun(firstFree, length);
            blocks = neededBlocks(length);
            long last = blocks.getLast();
            tableClusters = Math.max(tableClusters, geometry.clusters((last + 1) * Long.BYTES));
        }
        assert blocks.getLast() >= (start + length - 1) / perBlock;
    }

    /// Returns the first run of clusters that nothing references, not even the old structure. If there
    /// is no gap, the run is at the end of the file.
    private long freeRun(long firstFree, long length) {
        long free = firstFree;
        for (long at = references.next(free); at >= 0; at = references.next(at + 1)) {
            if (references.total(at) == 0) {
                continue;
            }
            if (at - free >= length) {
                return free;
            }
            free = at + 1;
        }
        return free;
    }

    private List<Long> neededBlocks(long length) {
        int perBlock = geometry.refcountsPerBlock();
        List<Long> needed = new ArrayList<>();
        for (long at = 0; at >= 0; ) {
            long block = at / perBlock;
            needed.add(block);
            at = nextUsed((block + 1) * perBlock, length);
        }
        return needed;
    }

    private long nextUsed(long from, long length) {
        long used = -1;
        for (long at = references.next(from); at >= 0; at = references.next(at + 1)) {
            if (references.found(at) > 0) {
                used = at;
                break;
            }
        }
        long own = from < start ? start : from < start + length ? from : -1;
        return used < 0 || (own >= 0 && own < used) ? own : used;
    }

    private void write() throws BlockException {
        long length = tableClusters + blocks.size();
        long tableStart = start << geometry.clusterBits();
        image.growTo((start + length) << geometry.clusterBits());
        ByteBuffer table = ByteBuffer.allocate((int) (tableClusters << geometry.clusterBits()));
        for (int index = 0; index < blocks.size(); index++) {
            long at = (start + tableClusters + index) << geometry.clusterBits();
            table.putLong((int) (blocks.get(index) * Long.BYTES), at);
            image.write(at, block(blocks.get(index), length));
        }
        image.write(tableStart, table);
    }

    private ByteBuffer block(long number, long length) {
        int perBlock = geometry.refcountsPerBlock();
        long first = number * perBlock;
        ByteBuffer block = ByteBuffer.allocate(geometry.clusterBytes());
        for (int index = 0; index < perBlock; index++) {
            long cluster = first + index;
            boolean own = cluster >= start && cluster < start + length;
            long count = own ? 1 : Math.min(references.found(cluster), geometry.refcountMax());
            RefcountBlock.set(block, index, geometry.refcountOrder(), count);
        }
        return block;
    }
}
