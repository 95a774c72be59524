package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.block.journal.SnapshotScrub;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Side.SnapshotFault;
import dev.lockstep.colo.history.SnapshotVerification;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/// Runs a [Verification] on a volume with snapshots. Its repairs bypass the members' journals, and the snapshots are
/// compared in the same range afterwards. Thread-safe.
final class JournalledVerification {
    private final SnapshotDevice local;
    private final Function<String, Peer> addresses;
    private final PeerSessions sessions;

    JournalledVerification(SnapshotDevice local, Function<String, Peer> addresses, PeerSessions sessions) {
        this.local = local;
        this.addresses = addresses;
        this.sessions = sessions;
    }

    /// Runs the step.
    ///
    /// @param self the primary's member name
    /// @param votes false if the primary's copy is right wherever there is no majority
    VerifyStep run(Verification images, String self, List<AttachedPeer> peers, VerifyRequest request, boolean votes)
            throws BlockException {
        Map<AttachedPeer, RemoteDevice> targets = new HashMap<>();
        try (SnapshotVerification snapshots = new SnapshotVerification(self, local)) {
            for (AttachedPeer peer : peers) {
                snapshots.add(peer.member, addresses.apply(peer.member));
            }
            VerifyStep step = images.run(
                    snapshots.survey(request.offset()), (peer, offset, data) -> repair(targets, peer, offset, data));
            Side.Verified verified = step.verified();
            SnapshotVerification.Result result = snapshots.compare(
                    verified.endBytes(), request.repair(), votes ? request.preferred() : Optional.of(self));
            return new VerifyStep(
                    new Side.Verified(
                            verified.endBytes(),
                            verified.diskBytes(),
                            verified.differing(),
                            verified.votes(),
                            result.faults()),
                    step.dataBytes() + result.bytes(),
                    step.repairedBytes() + result.bytesWith(SnapshotFault.REPAIRED),
                    step.differingBytes() + result.bytesWith(SnapshotFault.DIFFERS, SnapshotFault.NO_MAJORITY));
        } catch (BlockException e) {
            throw e;
        } catch (IOException e) {
            throw new BlockException(
                    Kind.IO, "cannot verify the snapshots: %s; try again".formatted(e.getMessage()), e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(Kind.GONE, "the verification was interrupted", e);
        } finally {
            targets.values().forEach(RemoteDevice::close);
        }
    }

    /// Runs a step on the only member, whose image has nothing to be compared with. It verifies the snapshots.
    VerifyStep runAlone(String self, long offset, long diskBytes) throws BlockException {
        SnapshotScrub scrub = new SnapshotScrub(local);
        long end = Math.min(diskBytes, Math.max(offset + 1, scrub.survey(offset).end()));
        SnapshotScrub.Findings found = scrub.check(offset, end, List.of());
        List<SnapshotFault> faults = found.damaged().stream()
                .map(id -> new SnapshotFault(id, 0, 0, SnapshotFault.DAMAGED, List.of(self)))
                .toList();
        return new VerifyStep(new Side.Verified(end, diskBytes, List.of(), List.of(), faults), found.bytes(), 0, 0);
    }

    private void repair(Map<AttachedPeer, RemoteDevice> targets, AttachedPeer peer, long offset, ByteBuffer data)
            throws BlockException {
        RemoteDevice target = targets.get(peer);
        if (target == null) {
            target = sessions.openRepairs(peer);
            targets.put(peer, target);
        }
        try {
            new Gate(target).write(offset, data, WriteFlag.NONE);
        } catch (BlockException e) {
            // The write may still arrive, so the session must end before the range is unlocked.
            sessions.lost(peer.session, e);
            throw e;
        }
    }
}
