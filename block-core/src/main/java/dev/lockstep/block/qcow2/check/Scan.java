package dev.lockstep.block.qcow2.check;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Findings;
import dev.lockstep.block.format.MemoryBudget;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import dev.lockstep.block.qcow2.layout.Header;

/// One pass over an image.
final class Scan {
    private final CheckedFile image;
    private final Findings findings;
    private final References references;
    private final RefcountScan refcounts;
    private final EntryScan entries;
    private final TableWalk tables;
    private final boolean repairing;
    private boolean bitmapsSound = true;
    private long imageEnd;

    private Scan(CheckedFile image, Findings findings, MemoryBudget budget, boolean repairing) {
        this.image = image;
        this.findings = findings;
        this.repairing = repairing;
        references = new References(image, findings, budget);
        refcounts = new RefcountScan(image, findings, references);
        entries = new EntryScan(image, findings, references, repairing);
        tables = new TableWalk(image, findings, references, budget, repairing);
    }

    /// Reads everything and changes nothing.
    static Scan of(CheckedFile image, Findings findings, MemoryBudget budget) throws BlockException {
        Scan scan = new Scan(image, findings, budget, false);
        scan.run();
        return scan;
    }

    /// Scans an image before refcounts or flags are changed.
    ///
    /// @throws BlockException if a table cannot be read, because its clusters would appear unused
    static Scan toRepair(CheckedFile image, MemoryBudget budget) throws BlockException {
        Scan scan = of(image, new Findings(_ -> {}), budget);
        if (scan.isIncomplete()) {
            throw new BlockException(
                    Kind.IO,
                    "%s: a table cannot be read, so the refcounts are left unchanged".formatted(image.description()));
        }
        return scan;
    }

    boolean isIncomplete() {
        return tables.incomplete();
    }

    /// Fixes or drops invalid entries.
    ///
    /// @return the number of clusters or tables that were lost
    static long repairEntries(CheckedFile image, MemoryBudget budget) throws BlockException {
        Scan scan = new Scan(image, new Findings(_ -> {}), budget, true);
        scan.run();
        if (!scan.bitmapsSound) {
            image.dropBitmaps();
        }
        image.sync();
        return scan.entries.lost() + scan.tables.lost();
    }

    private void run() throws BlockException {
        Header header = image.header();
        refcounts.run();
        references.addFixed("the header", 0, Math.min(header.clusterBytes(), image.size()), 1);
        EncryptionExtension luks = header.encryption();
        if (luks != null) {
            references.addFixed("the LUKS header", luks.offset(), luks.bytes(), 1);
        }
        if (header.snapshotCount() > 0) {
            references.addFixed("the snapshot table", header.snapshotsOffset(), image.snapshotTableBytes(), 1);
        }
        bitmapsSound = new BitmapScan(image, findings, references).run();
        tables.readL1Tables();
        tables.walk(entries);
        if (!repairing) {
            imageEnd = references.compare();
        }
    }

    /// Corrects the COPIED flags.
    static void repairCopiedFlags(CheckedFile image, MemoryBudget budget) throws BlockException {
        Findings ignored = new Findings(_ -> {});
        Scan scan = toRepair(image, budget);
        TableWalk walk = new TableWalk(image, ignored, new References(image, ignored, budget), budget, false);
        walk.readL1Tables();
        walk.walk(new CopiedFlags(image, scan.references));
        image.sync();
    }

    References references() {
        return references;
    }

    /// Returns whether only COPIED flags are wrong, so that their correct values are certain.
    boolean isSoundButForFlags() {
        return findings.corruptions() == entries.wrongFlags() && findings.readErrors() == 0;
    }

    /// Returns whether the refcount structure must be rebuilt instead of edited in place.
    boolean isStructureDamaged() {
        return refcounts.damaged() || references.isStructureShared();
    }

    CheckResult result() {
        Header header = image.header();
        return new CheckResult(
                findings.corruptions(),
                findings.leaks(),
                findings.readErrors(),
                0,
                0,
                imageEnd,
                Math.ceilDiv(header.size(), (long) header.clusterBytes()),
                entries.allocated(),
                entries.fragmented(),
                entries.compressed(),
                0);
    }
}
