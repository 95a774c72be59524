package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.BlockRecovery;
import dev.lockstep.colo.integrity.LocalCopy;
import dev.lockstep.colo.integrity.RecoveryExport;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairIntentLog;
import dev.lockstep.colo.tracking.PairListener;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.function.Consumer;

/// Gives a simulation the primary's real code for reading, repairing and resynchronising one block.
public final class PrimaryBlocks {
    private final List<AttachedPeer> peers = new ArrayList<>();
    private final OutOfSyncTracker outOfSync;
    private final PairListener listener;
    private final LocalCopy local;

    /// @param onLoss receives the sessions that the primary ends
    public PrimaryBlocks(BlockDevice disk, ChecksumDevice checksums, Consumer<Nonce> onLoss) {
        outOfSync = new OutOfSyncTracker(disk.size(), null);
        outOfSync.useMembers();
        listener = new PairListener() {
            @Override
            public void peerFailed(AttachedPeer peer, Failure failure) {
                onLoss.accept(peer.session);
            }

            @Override
            public void localFailed(Failure failure) {}
        };
        local = new LocalCopy(disk(new Gate(disk), outOfSync, Optional.of(checksums)), () -> peers, listener);
    }

    private static LocalDisk disk(Gate gate, OutOfSyncTracker outOfSync, Optional<ChecksumDevice> checksums) {
        return new LocalDisk(gate, gate, outOfSync, Optional.empty(), () -> checksums);
    }

    /// Adds the member of a session, with the trust that the primary's state gives it.
    ///
    /// @param onMark runs when the member marks its write-intent bitmap without a write
    public void attach(
            ReplicaState primary,
            Nonce session,
            BlockDevice target,
            Optional<ChecksumDevice> checksums,
            Runnable onMark) {
        Gate gate = new Gate(target);
        AttachedPeer peer = new AttachedPeer(session, session.toString(), gate);
        peer.inSync = primary.isInSync(session);
        peer.repairSource = primary.mayRepairFrom(session);
        local.comparison.update(primary.awaitsComparison(), false);
        peer.setChecksums(new Gate(new BlockChecksums(gate)));
        peer.exports = suffix -> switch (suffix) {
            case RecoveryExport.EXPORT_SUFFIX ->
                new RecoveryExport(gate, disk(gate, tracker(gate.size(), onMark), checksums));
            case ScrubDevice.EXPORT_SUFFIX -> ScrubDevice.ofSecondary(disk(gate, outOfSync, checksums), () -> {});
            default -> target;
        };
        peers.add(peer);
    }

    private static OutOfSyncTracker tracker(long diskBytes, Runnable onMark) throws BlockException {
        WriteIntentFile bitmap = WriteIntentFile.open(new MemoryDevice(4 * BLOCK_BYTES), diskBytes);
        bitmap.settle(new UUID(1, 1));
        return new OutOfSyncTracker(
                diskBytes, new PairIntentLog(Path.of("unused"), bitmap, (_, _) -> onMark.run(), diskBytes));
    }

    private AttachedPeer peer(Nonce session) {
        return peers.stream()
                .filter(it -> it.session.equals(session))
                .findFirst()
                .orElseThrow();
    }

    public void read(long offset, ByteBuffer block) throws BlockException {
        local.read(offset, block);
    }

    public void resync(Nonce session, long offset) throws BlockException {
        new ResyncIo(local, outOfSync, peer(session), listener).copy(offset, ByteBuffer.allocate(BLOCK_BYTES), true);
    }

    public boolean hasRepaired() {
        return local.repairCount() > 0;
    }

    public void resend(Nonce session, long offset) throws BlockException {
        new BlockRecovery(local, peer(session)).resend(offset, BLOCK_BYTES);
    }
}
