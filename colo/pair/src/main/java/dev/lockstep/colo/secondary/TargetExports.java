package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.RecoveryExport;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.util.List;

/// The replication target of a secondary: its disk, its checksums, and its entries for scrubs and repairs, as exports
/// for the current session. Their names contain the session's number, so only the primary that has joined can open
/// them.
public final class TargetExports implements Exports {
    private final String name;
    private volatile List<Export> current = List.of();

    /// @param name the pair's name
    public TargetExports(String name) {
        this.name = name;
    }

    /// Returns the export of the disk.
    Export open(
            Nonce session,
            Gate edge,
            BlockChecksums checksums,
            BlockDevice repairs,
            ScrubDevice scrub,
            RecoveryExport recovery) {
        Export opened = new Export(name + "/" + session, "the target of a joined primary", edge);
        current = List.of(
                opened,
                new Export(opened.name() + BlockChecksums.EXPORT_SUFFIX, checksums),
                new Export(opened.name() + ScrubDevice.EXPORT_SUFFIX, scrub),
                new Export(opened.name() + RecoveryExport.EXPORT_SUFFIX, recovery),
                new Export(opened.name() + LocalDisk.REPAIR_EXPORT_SUFFIX, repairs));
        return opened;
    }

    /// Refuses new clients, and returns the exports that were open.
    List<Export> close() {
        List<Export> gone = current;
        current = List.of();
        return gone;
    }

    @Override
    public Answer resolve(String asked) {
        for (Export open : current) {
            if (open.name().equals(asked)) {
                return new Found(open);
            }
        }
        if (asked.equals(name)) {
            return new Refused(
                    "only a primary that has joined over the monitor can write to '%s' here; guests use the --export address"
                            .formatted(name));
        }
        return new Refused(
                asked.startsWith(name + "/")
                        ? "this session of '%s' is over".formatted(name)
                        : "there is no export called '%s' here".formatted(asked));
    }

    @Override
    public boolean isReplica(Export export) {
        return current.indexOf(export) == 0;
    }

    /// Returns nothing: the name of a session is a secret of the two nodes.
    @Override
    public List<Export> list() {
        return List.of();
    }
}
