package dev.lockstep.it.volume;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.Side;
import dev.lockstep.it.cluster.TestCluster;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/// Compares the replicas of a whole volume. One step does not suffice even for a small volume, because a step ends
/// after a second wherever it is.
public final class VerifyPass {
    private VerifyPass() {}

    /// Runs all steps, and returns the votes on the ranges that differed.
    public static List<Side.Vote> run(ClusterClient client, String volume, boolean repair)
            throws IOException, InterruptedException {
        List<Side.Vote> votes = new ArrayList<>();
        long offset = 0;
        VolumeCalls.Compared step;
        do {
            step = TestCluster.verify(client, volume, offset, repair);
            votes.addAll(step.votes());
            offset = step.endBytes();
        } while (offset < step.diskBytes());
        return votes;
    }
}
