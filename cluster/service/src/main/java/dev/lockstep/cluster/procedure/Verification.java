package dev.lockstep.cluster.procedure;

import dev.lockstep.block.Units;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Compared;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Side.SnapshotFault;
import java.io.IOException;
import java.util.List;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Compares the replicas of a whole volume and of its snapshots, in steps of about a second.
///
/// @param repair whether to rewrite the ranges that differ
/// @param preferred the host whose data a repair takes where no majority agrees; null for none
public record Verification(
        String volume, boolean repair, @Nullable String preferred) {

    /// Receives the findings as they are made, so that their number does not affect memory.
    public interface Listener {
        /// Reports a range of the volume in which the replicas differ.
        ///
        /// @param range a [Side.Vote], or a [Side.Range] if the replicas do not vote
        /// @param line the offset, the length and the hosts that differ
        void rangeDiffers(Record range, String line);

        /// Reports a range of a snapshot whose copies differ or are damaged.
        ///
        /// @param line the snapshot, the range, the hosts and the outcome
        void snapshotDiffers(String line);
    }

    /// The outcome of a verification.
    ///
    /// @param comparedReplicas the number of replicas that were in sync at the start
    /// @param snapshotFaults the findings about snapshots, each with the snapshot's name in place of its ID
    /// @param hasFindings whether anything differed, even if it has been repaired
    /// @param failure describes what still differs, with the remedy; null if all copies are equal
    public record Result(
            long sizeBytes,
            int comparedReplicas,
            List<SnapshotFault> snapshotFaults,
            boolean hasFindings,
            @Nullable String failure) {}

    public Result run(ClusterClient client, Listener listener, Consumer<String> progress)
            throws IOException, InterruptedException {
        int compared = client.volume(volume).inSync();
        SnapshotFaults snapshots = new SnapshotFaults(client, volume);
        boolean differed = false;
        boolean needsRepair = false;
        boolean undecided = false;
        boolean lost = false;
        long offset = 0;
        long size;
        do {
            Compared step = client.call(VolumeCalls.VERIFY, new VolumeCalls.Verify(volume, offset, repair, preferred));
            for (Side.Vote vote : step.votes()) {
                undecided |= !vote.majority();
                lost |= vote.lost();
                String outcome = vote.lost() ? "lost" : SnapshotFault.NO_MAJORITY;
                String hosts = vote.majority() ? String.join(",", vote.minority()) : outcome;
                listener.rangeDiffers(
                        vote,
                        "%d %d %s"
                                .formatted(vote.offset(), vote.length(), hosts)
                                .strip());
            }
            if (step.votes().isEmpty()) {
                step.differing().forEach(range -> listener.rangeDiffers(range, range.offset() + " " + range.length()));
            }
            differed |= !step.votes().isEmpty() || !step.differing().isEmpty();
            needsRepair |= !step.differing().isEmpty() && step.selfRepairing() == null;
            snapshots.add(step.snapshots()).forEach(listener::snapshotDiffers);
            offset = step.endBytes();
            size = step.diskBytes();
            if (offset < size) {
                progress.accept("compared " + Units.percent(offset, size));
            }
        } while (offset < size);
        return new Result(
                size,
                compared,
                snapshots.all(),
                differed || !snapshots.all().isEmpty(),
                failure(differed, needsRepair, undecided, lost, snapshots));
    }

    private @Nullable String failure(
            boolean differed, boolean needsRepair, boolean undecided, boolean lost, SnapshotFaults snapshots) {
        if (lost) {
            return "no replica of %s that is in sync has an intact copy of the ranges marked lost; `lockstep volume status %s` shows how to restore them"
                    .formatted(volume, volume);
        }
        if (undecided || snapshots.has(SnapshotFault.NO_MAJORITY)) {
            return "no majority of the replicas of %s agrees on some ranges; restore them from a backup, write them again, or pass --repair --prefer HOST"
                    .formatted(volume);
        }
        if ((needsRepair && !repair) || snapshots.has(SnapshotFault.DIFFERS)) {
            return "the replicas of %s differ in the listed ranges; pass --repair to rewrite them".formatted(volume);
        }
        if (snapshots.has(SnapshotFault.DAMAGED)) {
            return "the listed copies of the snapshots of %s are damaged, and are replaced if another host has them; check the disks there, and see `lockstep snapshot list %s`"
                    .formatted(volume, volume);
        }
        if (differed && !repair) {
            return "the listed copies of %s are damaged, and are being rewritten from intact ones; check the drives of their hosts, and verify again"
                    .formatted(volume);
        }
        return null;
    }
}
