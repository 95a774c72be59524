package dev.lockstep.colo.history;

import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotImport;
import dev.lockstep.colo.link.Peer;
import java.io.IOException;
import java.util.function.Predicate;

/// Copies snapshots from another member, which may have either role.
///
/// @hidden
public final class HistoryTransfer {
    private HistoryTransfer() {}

    /// Runs a [SnapshotImport] over the holder's monitor. It blocks, and ends when the thread is interrupted.
    ///
    /// @param anchor a boundary that need not be durable, and at which both members have the same data
    /// @param wanted whether a snapshot should exist here. It must not block
    public static void fetch(SnapshotDevice local, Peer holder, String anchor, Predicate<String> wanted)
            throws IOException, InterruptedException {
        try (HistoryClient source = HistoryClient.connect(holder)) {
            SnapshotImport.run(local, source, anchor, wanted);
        }
    }
}
