package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The last entries of a segment that are durable only in the [RedoLog]. Use it in [SnapshotJournal#exclusively].
final class LoggedTail {
    private final SnapshotJournal journal;

    /// The segment that has such entries.
    private @Nullable OpenSegment unsynced;

    LoggedTail(SnapshotJournal journal) {
        this.journal = journal;
    }

    /// Stores changes durably in the log, adds their before-images to the last segment without a sync, and marks them
    /// as saved. If it returns false, they still need [SnapshotJournal#append].
    boolean append(List<RedoLog.Change> changes) throws IOException {
        Chain now = journal.chain();
        if (now.links().isEmpty()
                || !(now.links().getLast().segment() instanceof OpenSegment last)
                || !last.isWritable()
                || journal.isFull(last.bytes(), last.runs())) {
            return false;
        }
        try {
            if (!last.equals(unsynced)) {
                sync();
                last.reserve(RedoLog.SLOTS * (long) changes.getFirst().saved().bytes());
            }
            if (!journal.log.append(changes)) {
                return false;
            }
            last.appendLogged(changes.stream().map(RedoLog.Change::saved).toList());
        } catch (BlockException _) {
            return false;
        }
        unsynced = last;
        changes.forEach(it -> SnapshotJournal.mark(now.saved(), it.key(), it.key() + 1));
        return true;
    }

    /// Makes the logged before-images durable in their segment, or marks it as damaged.
    void sync() throws IOException {
        OpenSegment segment = unsynced;
        if (segment != null && journal.chain().files().contains(segment)) {
            try {
                syncOrRewrite(segment);
            } catch (IOException e) {
                if (e instanceof BlockException cause && cause.kind() == Kind.NO_SPACE) {
                    throw e;
                }
                journal.markUnwritable(segment);
            }
        }
        unsynced = null;
    }

    /// A failed sync may have dropped the entries, so the second attempt writes them again.
    private void syncOrRewrite(OpenSegment segment) throws IOException {
        try {
            segment.syncAppended();
        } catch (BlockException _) {
            RedoLog.Contents logged = journal.log.read();
            if (!logged.isComplete()) {
                throw segment.span().damaged();
            }
            segment.rewrite(logged.changes().stream().map(RedoLog.Change::saved).toList());
        }
    }
}
