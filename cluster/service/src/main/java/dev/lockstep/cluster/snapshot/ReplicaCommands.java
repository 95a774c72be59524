package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.LostClusters;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Changes;
import dev.lockstep.cluster.snapshot.SnapshotCalls.ChangesRequest;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Range;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Step;
import dev.lockstep.cluster.snapshot.SnapshotCalls.StepRequest;
import dev.lockstep.cluster.snapshot.SnapshotCalls.StepResult;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The commands through which other hosts use the snapshots of this host's replicas.
record ReplicaCommands(SnapshotHost host) {
    private static final Duration CATALOG_TIMEOUT = Duration.ofSeconds(5);

    /// How long a host waits for a version of the catalog that another has announced.
    private static final Duration ANNOUNCEMENT_TIMEOUT = Duration.ofSeconds(3);

    private static final int PROBE_BYTES = 256 << 10;

    List<Command<?>> commands() {
        return List.of(
                SnapshotCalls.STEP.serve((it, caller) -> step(it, caller)),
                SnapshotCalls.CHANGES.serve(it -> changes(it)),
                SnapshotCalls.REVERT_NEEDS.serve(it -> revertRoom(it)),
                SnapshotCalls.PROBE.serve(it -> new SnapshotCalls.Probed(hasLost(it))),
                SnapshotCalls.AWAIT_CATALOG.perform(it -> awaitCatalog(it.version(), ANNOUNCEMENT_TIMEOUT)));
    }

    private void awaitCatalog(long version, Duration timeout) throws InterruptedException {
        boolean _ = host.store().await(it -> it.catalog().version() >= version, timeout);
    }

    private ReplicaSnapshots replica(String selector) throws IOException {
        return host.nodes()
                .replica(selector)
                .map(MemberNode::snapshots)
                .orElseThrow(() -> new IOException("no replica is running"));
    }

    private StepResult step(StepRequest request, @Nullable Caller caller) throws IOException, InterruptedException {
        awaitCatalog(request.version(), CATALOG_TIMEOUT);
        Map<String, Long> sizes = new HashMap<>();
        Task.map(request.volumes(), selector -> {
                    try {
                        return step(request.step(), Nonce.parse(request.id()), selector, caller);
                    } catch (IOException e) {
                        throw new IOException(
                                "%s on %s: %s"
                                        .formatted(
                                                VolumeSelector.parse(selector).name(), host.name(), e.getMessage()),
                                e);
                    }
                })
                .forEach(sizes::putAll);
        return new StepResult(sizes);
    }

    private Map<String, Long> step(Step step, Nonce id, String selector, @Nullable Caller caller)
            throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        VolumeRecord volume = view.catalog().select(selector);
        ReplicaSnapshots replica = replica(selector);
        if (step != Step.ABORT && !replica.isPrimary()) {
            throw new IOException("it is not the primary; see `lockstep volume status %s`".formatted(volume.name()));
        }
        // The caller may have lost its lease, and another host may have ended its operation.
        boolean withdrawn = switch (step) {
            case PREPARE, COMMIT ->
                view.catalog()
                        .get(SnapshotIndex.PENDING + volume.id() + "/" + id)
                        .isEmpty();
            case REVERT ->
                new SnapshotIndex(view.catalog())
                        .find(volume, id.toString())
                        .filter(it -> SnapshotIndex.holders(view, it).contains(PendingReverts.HOLDER))
                        .isEmpty();
            case CHECK, HOLD, CUT, ABORT, ABANDON -> false;
        };
        if (withdrawn) {
            throw new IOException("its catalog does not have the operation; check its connection to etcd");
        }
        switch (step) {
            case CHECK -> {}
            case PREPARE -> {
                replica.prepare(id);
                if (caller != null) {
                    caller.whenGone(() -> Task.run("snapshot abort", () -> replica.abort(id)));
                }
            }
            case HOLD -> replica.hold(id);
            case CUT -> replica.cut(id);
            case COMMIT -> {
                replica.awaitDurable(id);
                return replica.list().stream()
                        .filter(it -> it.id().equals(id))
                        .collect(Collectors.toMap(_ -> volume.id(), ReplicaSnapshots.Held::sizeBytes));
            }
            case ABORT -> replica.abort(id);
            case REVERT -> replica.revert(id);
            case ABANDON -> replica.abandonRevert();
        }
        return Map.of();
    }

    private Changes changes(ChangesRequest request) throws IOException {
        List<Extent> ranges = replica(request.volume())
                .changes(Nonce.parse(request.older()), Nonce.parse(request.newer()), request.offset());
        return new Changes(
                ranges.stream().map(it -> new Range(it.offset(), it.length())).toList());
    }

    private SnapshotCalls.RevertRoom revertRoom(SnapshotCalls.RevertQuery query)
            throws IOException, InterruptedException {
        ReplicaSnapshots.RevertNeeds needs =
                replica(query.volume()).revertNeeds(Nonce.parse(query.id()), query.verify());
        VolumeRecord volume = host.store().view().catalog().select(query.volume());
        Drive drive = host.local().pool().requireDrive(volume);
        Pool.Replica files = drive.find(volume).orElseThrow(() -> new IOException("its replica has been deleted"));
        return new SnapshotCalls.RevertRoom(
                needs, Task.onDisk(() -> drive.spaceAt(files.state())).await());
    }

    /// It throws for any failure that may pass.
    private boolean hasLost(SnapshotCalls.Probe probe) throws IOException {
        ReplicaSnapshots replica = replica(probe.volume());
        Nonce id = Nonce.parse(probe.id());
        try (BlockDevice view = replica.open(id)) {
            Gate copy = Gate.readOnly(view);
            if (probe.status()) {
                List<Extent> _ = copy.extents(probe.offset(), probe.length());
                return false;
            }
            for (long done = 0; done < probe.length(); done += PROBE_BYTES) {
                copy.read(
                        probe.offset() + done, ByteBuffer.allocate((int) Math.min(PROBE_BYTES, probe.length() - done)));
            }
            return false;
        } catch (BlockException e) {
            boolean isAbsent = e.kind() == BlockException.Kind.GONE
                    && replica.list().stream().noneMatch(it -> it.id().equals(id));
            if (isAbsent || LostClusters.isUnreadable(e)) {
                return true;
            }
            throw e;
        }
    }
}
