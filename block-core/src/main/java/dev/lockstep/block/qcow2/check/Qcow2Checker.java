package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Findings;
import dev.lockstep.block.format.MemoryBudget;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Header;
import java.util.function.Consumer;

/// Checks an image, and repairs it.
public final class Qcow2Checker {
    /// The heap memory allowed for one pass.
    private static final long MEMORY_BYTES = Runtime.getRuntime().maxMemory() / 2;

    private final CheckedFile image;
    private final long memoryBytes;

    /// A repair allocates no cluster before this one.
    private long firstFree;

    private Qcow2Checker(CheckedFile image, long memoryBytes) {
        this.image = image;
        this.memoryBytes = memoryBytes;
    }

    /// Checks an image that is not in use, and makes the requested repairs.
    ///
    /// @param file the image file; its backing file and data file are not read
    /// @param findings receives one message for each problem
    /// @return the remaining and the repaired problems
    /// @throws BlockException if the header or snapshot table is invalid, the check needs too much
    ///     memory, or a repair cannot be written
    public static CheckResult check(Gate file, Repair repair, Consumer<String> findings) throws BlockException {
        return check(file, repair, findings, MEMORY_BYTES);
    }

    /// Repairs an image whose mapping log is still to be replayed.
    ///
    /// @param firstFree the unreferenced clusters before this one may hold data
    public static CheckResult repairAll(Gate file, long firstFree, Consumer<String> findings) throws BlockException {
        Qcow2Checker checker = new Qcow2Checker(CheckedFile.open(file), MEMORY_BYTES);
        checker.firstFree = firstFree;
        return checker.check(Repair.ALL, findings);
    }

    /// Changes the refcount width of an image that is not in use. Writes a new refcount structure and
    /// then switches the header to it.
    ///
    /// @param bits a power of two from 1 to 64
    /// @throws BlockException if the image is corrupt or a refcount does not fit; the image is then
    ///     unchanged
    public static void changeRefcountWidth(Gate file, int bits) throws BlockException {
        CheckedFile image = CheckedFile.open(file);
        Qcow2Checker checker = new Qcow2Checker(image, MEMORY_BYTES);
        Scan scan = checker.scan(_ -> {});
        if (!scan.result().isSound()) {
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: the image is damaged: 'lockstep img check -r all' may repair it"
                            .formatted(image.description()));
        }
        long most = bits == Long.SIZE ? Long.MAX_VALUE : (1L << bits) - 1;
        References references = scan.references();
        for (long at = references.next(0); at >= 0; at = references.next(at + 1)) {
            if (references.found(at) > most) {
                throw new BlockException(
                        Kind.UNSUPPORTED,
                        "%s: the cluster at 0x%x has %d references, which exceeds a refcount of %d bits"
                                .formatted(
                                        image.description(),
                                        at << image.geometry().clusterBits(),
                                        references.found(at),
                                        bits));
            }
        }
        int order = Integer.numberOfTrailingZeros(bits);
        new RefcountRebuild(image, references, order).run(0);
    }

    static CheckResult check(Gate file, Repair repair, Consumer<String> findings, long memoryBytes)
            throws BlockException {
        return new Qcow2Checker(CheckedFile.open(file), memoryBytes).check(repair, findings);
    }

    private CheckResult check(Repair repair, Consumer<String> listener) throws BlockException {
        Scan first = scan(listener);
        CheckResult before = first.result();
        if (repair == Repair.NONE || first.isIncomplete()) {
            return before;
        }
        long lost = before.isClean() ? 0 : repair(repair, before);
        CheckResult after = before.isClean() ? before : scan(_ -> {}).result();
        if (after.isSound()) {
            markConsistent();
        }
        return after.since(before, lost);
    }

    /// @return the number of clusters or tables that were lost
    private long repair(Repair repair, CheckResult before) throws BlockException {
        boolean all = repair == Repair.ALL;
        long lost = 0;
        if (all && !before.isSound()) {
            lost = Scan.repairEntries(image, budget());
            raise();
        }
        if (all || before.isSound() || toRepair().isSoundButForFlags()) {
            Scan.repairCopiedFlags(image, budget());
        }
        Scan scan = toRepair();
        if (!scan.isStructureDamaged()) {
            new RefcountEdit(image, scan.references()).lower();
        }
        return lost;
    }

    private void raise() throws BlockException {
        Scan scan = toRepair();
        RefcountEdit edit = new RefcountEdit(image, scan.references());
        if (!scan.isStructureDamaged() && edit.canRaise()) {
            edit.raise();
        } else {
            new RefcountRebuild(image, scan.references()).run(firstFree);
        }
    }

    private void markConsistent() throws BlockException {
        Header header = image.header();
        if (header.has(Feature.DIRTY)) {
            image.completeLastCluster();
        }
        if (header.has(Feature.DIRTY) || header.has(Feature.CORRUPT)) {
            image.writeHeader(
                    header.with(header.features().without(Feature.DIRTY).without(Feature.CORRUPT)));
            image.sync();
        }
    }

    private Scan scan(Consumer<String> listener) throws BlockException {
        return Scan.of(image, new Findings(listener), budget());
    }

    private Scan toRepair() throws BlockException {
        return Scan.toRepair(image, budget());
    }

    private MemoryBudget budget() {
        return new MemoryBudget(image.description(), memoryBytes);
    }
}
