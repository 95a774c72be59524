package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Side.SnapshotFault;
import dev.lockstep.colo.history.SnapshotVerification;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.resync.ResyncIo;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;

/// Runs a [Verification] on a volume with snapshots. Its repairs bypass the members' journals, and the snapshots are
/// compared in the same range afterwards. Thread-safe.
final class JournalledVerification {
    private final PairDevice pair;
    private final SnapshotDevice local;
    private final MemberAddresses addresses;

    JournalledVerification(PairDevice pair, SnapshotDevice local, MemberAddresses addresses) {
        this.pair = pair;
        this.local = local;
        this.addresses = addresses;
    }

    /// Runs the step.
    ///
    /// @param self the primary's member name
    /// @param journalled an edge to the primary's disk whose writes save before-images
    VerifyStep run(Verification images, String self, List<AttachedPeer> peers, VerifyRequest request, Gate journalled)
            throws BlockException {

        try (SnapshotVerification snapshots = new SnapshotVerification(self, local);
                Repairs repairs = new Repairs(journalled, peers)) {
            for (AttachedPeer peer : peers) {
                snapshots.add(peer.member, addresses.require(peer.member));
            }
            VerifyStep step = images.run(snapshots.survey(request.offset()), repairs);
            Side.Verified verified = step.verified();
            // Only a vote decides between intact copies of a snapshot.
            boolean mayVote =
                    request.voters() != Voters.NONE || request.preferred().isPresent();
            SnapshotVerification.Result result =
                    snapshots.compare(verified.endBytes(), request.repair() && mayVote, request.preferred());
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
        }
    }

    /// The repairs of one step.
    private final class Repairs extends PeerRepairs {
        private final Gate journalled;
        private final List<AttachedPeer> peers;

        Repairs(Gate journalled, List<AttachedPeer> peers) {
            super(pair.localCopy);
            this.journalled = journalled;
            this.peers = peers;
        }

        /// Writes the right data again, through every journal. The range then counts as changed since the newest
        /// snapshot, so an incremental backup replaces what an earlier one has copied.
        @Override
        public void markChanged(long offset, ByteBuffer content) throws BlockException {
            journalled.write(offset, content.duplicate(), WriteFlag.NONE);
            for (AttachedPeer peer : peers) {
                new ResyncIo(pair, peer).overwrite(offset, content.duplicate());
            }
        }
    }
}
