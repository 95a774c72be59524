package dev.lockstep.it.cluster;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import java.io.IOException;

/// Changes one setting of a cluster or of a volume.
public final class TestSettings {
    private TestSettings() {}

    public static void scrubInterval(ClusterClient client, long seconds) throws IOException, InterruptedException {
        var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, seconds, null, null, null, null));
    }

    public static void scrubRate(ClusterClient client, long bytesPerSecond) throws IOException, InterruptedException {
        var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, bytesPerSecond, null, null, null));
    }

    public static void rebuildRate(ClusterClient client, long bytesPerSecond) throws IOException, InterruptedException {
        var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, bytesPerSecond, null, null));
    }

    public static void rebalance(ClusterClient client, boolean enabled) throws IOException, InterruptedException {
        var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, null, enabled, null));
    }

    public static VolumeStatus iops(ClusterClient client, String volume, long limit)
            throws IOException, InterruptedException {
        return client.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, null, limit, null));
    }

    public static VolumeStatus bandwidth(ClusterClient client, String volume, long limit)
            throws IOException, InterruptedException {
        return client.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, null, null, limit));
    }
}
