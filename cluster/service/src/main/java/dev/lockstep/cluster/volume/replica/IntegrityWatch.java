package dev.lockstep.cluster.volume.replica;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.MemberNode;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Follows what the checksums show of this host's replica of one volume: it counts the repairs, and finds the snapshot
/// that has the lost blocks. Thread-safe.
final class IntegrityWatch {
    private final String name;
    private final LocalHost host;
    private final ReplicaHooks.SnapshotNames names;

    /// Guards: last, countedBlocks.
    private final Object lock = new Object();

    /// It outlasts the node, to show that a stopped surplus replica lacks the same blocks as the others.
    private @Nullable Integrity last;

    private long countedBlocks;
    private volatile Search search = new Search(List.of(), List.of(), null);

    /// @param snapshots the ID and the full name of each snapshot that was read
    /// @param found the full name of the newest snapshot that has all ranges; null if none has
    private record Search(
            List<Integrity.Range> lost,
            List<Map.Entry<String, String>> snapshots,
            @Nullable String found) {}

    IntegrityWatch(String name, LocalHost host, ReplicaHooks.SnapshotNames names) {
        this.name = name;
        this.host = host;
        this.names = names;
    }

    /// Forgets the last node, before another starts.
    void reset() {
        synchronized (lock) {
            last = null;
            countedBlocks = 0;
        }
    }

    /// Counts the new repairs, and returns the replica's state. It does not block.
    Optional<Integrity> sample() {
        synchronized (lock) {
            host.nodes().replica(name).flatMap(MemberNode::integrity).ifPresent(now -> {
                if (now.repairedBlocks() > countedBlocks) {
                    host.repairs().add(name, now.repairedBlocks() - countedBlocks);
                }
                countedBlocks = now.repairedBlocks();
                last = now;
            });
            return Optional.ofNullable(last);
        }
    }

    /// Whether the lost ranges have changed since the last [#findSnapshot]. It does not block.
    boolean hasChanged() {
        return sample().filter(it -> !it.lost().equals(search.lost())).isPresent();
    }

    /// Returns the replica's part of the host's report. It does not block.
    Optional<VolumeStatus.Integrity> report() {
        Search done = search;
        return sample().map(it -> new VolumeStatus.Integrity(
                it.lostBytes(),
                it.lost().stream()
                        .map(range -> new Side.Range(range.offset(), range.length()))
                        .toList(),
                it.lost().equals(done.lost()) ? done.found() : null,
                it.uncheckedBytes(),
                it.overwrittenBlocks()));
    }

    /// Reads the lost ranges in the snapshots, because a snapshot that shares a block with the volume has lost it too.
    /// Only the volume's worker calls it.
    void findSnapshot(ClusterView view, VolumeRecord volume, MemberNode node) {
        List<Integrity.Range> lost = sample().map(Integrity::lost).orElse(List.of());
        List<Map.Entry<String, String>> snapshots = lost.isEmpty() ? List.of() : held(view, volume, node);
        if (!lost.equals(search.lost()) || !snapshots.equals(search.snapshots())) {
            search = new Search(
                    lost,
                    snapshots,
                    snapshots.reversed().stream()
                            .filter(it -> isReadable(node, it.getKey(), lost))
                            .findFirst()
                            .map(Map.Entry::getValue)
                            .orElse(null));
        }
    }

    private List<Map.Entry<String, String>> held(ClusterView view, VolumeRecord volume, MemberNode node) {
        Set<String> ids =
                node.snapshots().list().stream().map(it -> it.id().toString()).collect(Collectors.toSet());
        return names.of(view.catalog(), volume).entrySet().stream()
                .filter(it -> ids.contains(it.getKey()))
                .toList();
    }

    private static boolean isReadable(MemberNode node, String snapshotId, List<Integrity.Range> ranges) {
        ByteBuffer block = ByteBuffer.allocate(ChecksumFile.BLOCK_BYTES);
        try (BlockDevice copy = node.snapshots().open(Nonce.parse(snapshotId))) {
            Gate reader = Gate.readOnly(copy);
            for (Integrity.Range range : ranges) {
                for (long done = 0; done < range.length(); done += block.capacity()) {
                    reader.read(range.offset() + done, block.clear().limit((int)
                            Math.min(block.capacity(), range.length() - done)));
                }
            }
            return true;
        } catch (BlockException _) {
            return false;
        }
    }
}
