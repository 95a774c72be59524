package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.SnapshotCalls.ChangesRequest;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Range;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Fetches the ranges that differ between two snapshots, page by page, from any host that has both. Each host's
/// ranges include all differences, so a host can continue where another has failed. Not thread-safe.
final class ChangedRanges {
    private final SnapshotHost host;
    private final Snapshot older;
    private final Snapshot newer;
    private @Nullable Connection connection;

    ChangedRanges(SnapshotHost host, Snapshot older, Snapshot newer) {
        this.host = host;
        this.older = older;
        this.newer = newer;
    }

    void report(SnapshotService.RangeConsumer consumer) throws IOException, InterruptedException {
        try {
            long offset = 0;
            while (offset < newer.sizeBytes()) {
                long start = offset;
                for (Range range : page(start)) {
                    long from = Math.max(offset, range.offset());
                    offset = Math.max(offset, range.offset() + range.length());
                    long end = Math.min(offset, newer.sizeBytes());
                    if (from < end) {
                        consumer.accept(from, end - from);
                    }
                }
                if (offset == start) {
                    return;
                }
            }
        } finally {
            disconnect();
        }
    }

    private List<Range> page(long offset) throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        VolumeRecord volume = new SnapshotIndex(view.catalog()).requireVolume(newer);
        ChangesRequest request = new ChangesRequest(volume.selector(), older.id(), newer.id(), offset);
        List<String> untried = new ArrayList<>(SnapshotReader.holders(view, volume, host.name()));
        String cause = "the volume has no replica";
        while (connection != null || !untried.isEmpty()) {
            try {
                if (connection == null) {
                    connection = host.connect(untried.removeFirst());
                }
                return connection.call(SnapshotCalls.CHANGES, request).ranges();
            } catch (IOException e) {
                cause = String.valueOf(e.getMessage());
                disconnect();
            }
        }
        throw new IOException("no host that responds has both %s and %s (%s); see `lockstep snapshot list %s`"
                .formatted(older.fullName(), newer.fullName(), cause, volume.name()));
    }

    private void disconnect() {
        if (connection != null) {
            connection.close();
            connection = null;
        }
    }
}
