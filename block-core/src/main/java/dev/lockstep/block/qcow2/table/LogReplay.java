package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.format.MappingLog.Change;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Restores the L2 entries of a killed process from its mapping log. A change has a guest offset and the two words of
/// an [Entry]. The refcounts follow from the entries.
public final class LogReplay {
    private final Entries entries;

    /// The last change of each guest cluster. An earlier one would free a cluster that the image may already map.
    private final List<Change> changes = new ArrayList<>();

    /// The host cluster after the last one that the changes map.
    private long end;

    private boolean isValid = true;

    /// Validates a log.
    public LogReplay(Header header, long fileBytes, List<Change> log) {
        Geometry geometry = header.geometry();
        entries = new Entries(geometry, header.has(Feature.EXTERNAL_DATA));
        ClusterBitmap seen = new ClusterBitmap(geometry.clusters(header.size()));
        for (Change change : log.reversed()) {
            // A resize logs entries beyond the disk before it stores the new size.
            if (change.key() >= 0 && change.key() < header.size() && seen.set(geometry.cluster(change.key()))) {
                changes.add(change);
                isValid &= !entries.isDamaged(entry(change), change.key());
                HostRange host = entries.unmapped(entry(change), Entry.NONE);
                end = host == null ? end : Math.max(end, host.end());
            }
        }
        isValid &= end <= geometry.clusters(fileBytes);
    }

    /// Whether all entries are well-formed, and lie within the file.
    public boolean isValid() {
        return isValid;
    }

    /// Returns the first host cluster that may be allocated before the replay has ended.
    public long firstSafeCluster() {
        return end;
    }

    /// Applies the changes to the cache of a read-only image.
    public void show(Tables tables) throws BlockException {
        for (Change change : changes) {
            tables.mappings().show(change.key(), entry(change));
        }
    }

    /// Applies the changes, and commits them in the usual order.
    public void store(Tables tables) throws BlockException {
        // All data clusters are counted first, so that no new table takes the place of one.
        for (Change change : changes) {
            HostRange added = added(tables, change);
            if (added != null) {
                tables.refcounts().adopt(added, entry(change).isCompressed(), end);
            }
        }
        for (Change change : changes) {
            tables.mappings().set(change.key(), entry(change), Freed.OTHER);
        }
        tables.settle();
    }

    /// Returns the host clusters that a change maps, unless the stored entry maps them too.
    private @Nullable HostRange added(Tables tables, Change change) throws BlockException {
        return entries.unmapped(entry(change), tables.mappings().entry(change.key()));
    }

    private static Entry entry(Change change) {
        return new Entry(change.one(), change.other());
    }
}
