package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Step;
import dev.lockstep.cluster.snapshot.SnapshotCalls.StepRequest;
import dev.lockstep.cluster.snapshot.SnapshotCalls.StepResult;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/// Open connections to the primaries of some volumes, so that a step costs one round trip. Not thread-safe.
final class Primaries implements AutoCloseable {
    /// Long enough for a failover.
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(20);

    private static final Duration RETRY_INTERVAL = Duration.ofMillis(200);

    private record Primary(String host, Connection connection, List<String> volumes) {}

    private final List<Primary> primaries = new ArrayList<>();
    private final String id;

    private Primaries(String id) {
        this.id = id;
    }

    /// Connects, and waits a limited time for volumes that have no primary.
    ///
    /// @param id the snapshot of all steps
    static Primaries connect(SnapshotHost host, List<VolumeRecord> volumes, String id)
            throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(CONNECT_TIMEOUT);
        for (int attempt = 1; ; attempt++) {
            Primaries primaries = new Primaries(id);
            try {
                primaries.open(host, volumes);
                return primaries;
            } catch (IOException | InterruptedException | RuntimeException e) {
                primaries.close();
                if (!(e instanceof IOException) || !deadline.pause(RETRY_INTERVAL)) {
                    throw e;
                }
                if (attempt == 1) {
                    volumes.forEach(it -> HostCalls.requestStart(host.local(), it));
                }
            }
        }
    }

    private void open(SnapshotHost host, List<VolumeRecord> volumes) throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        Map<String, List<VolumeRecord>> byHost = new HashMap<>();
        for (VolumeRecord volume : volumes) {
            String primary = view.membership(volume)
                    .orElseThrow(() -> unavailable(volume))
                    .primary();
            byHost.computeIfAbsent(primary, _ -> new ArrayList<>()).add(volume);
        }
        for (Map.Entry<String, List<VolumeRecord>> entry : byHost.entrySet()) {
            List<String> selectors =
                    entry.getValue().stream().map(VolumeRecord::selector).toList();
            try {
                primaries.add(new Primary(entry.getKey(), host.connect(entry.getKey()), selectors));
            } catch (IOException e) {
                throw (IOException) unavailable(entry.getValue().getFirst()).initCause(e);
            }
        }
        var _ = run(Step.CHECK, 0);
    }

    private static IOException unavailable(VolumeRecord volume) {
        return new IOException("the volume %s has no primary that responds; see `lockstep volume status %1$s`"
                .formatted(volume.name()));
    }

    /// Executes a step on all primaries at once, and returns when all have replied.
    ///
    /// @param version the catalog's version that the primaries must have seen
    /// @return after [Step#COMMIT], the sizes of the snapshots by the volume's ID
    Map<String, Long> run(Step step, long version) throws IOException, InterruptedException {
        Call<StepRequest, StepResult> call = SnapshotCalls.STEP.within(step.timeout());
        Map<String, Long> sizes = new HashMap<>();
        Task.map(primaries, it -> it.connection().call(call, new StepRequest(step, id, it.volumes(), version)))
                .forEach(it -> sizes.putAll(it.sizes()));
        return sizes;
    }

    /// Releases the clients of the primaries that respond. The others do that by themselves.
    void abort() throws InterruptedException {
        try {
            var _ = run(Step.ABORT, 0);
        } catch (IOException _) {
            // The attempt has failed already, with a better message.
        }
    }

    @Override
    public void close() {
        primaries.forEach(it -> it.connection().close());
    }
}
