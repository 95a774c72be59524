package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.runtime.Task;
import dev.lockstep.colo.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.stream.Stream;

/// Waits without a time-out for work that the cluster continues by itself. An interrupt ends only the wait.
///
/// @param progress receives what remains to be done, at each poll
/// @hidden
public record Waiting(ClusterClient client, Consumer<String> progress) {
    static final Duration POLL_INTERVAL = Duration.ofMillis(250);

    /// Polls until work is complete.
    ///
    /// @param work returns what remains to be done; empty if nothing does
    public static void until(Task.Work<String> work, Consumer<String> progress)
            throws IOException, InterruptedException {
        for (String remaining = work.run(); !remaining.isEmpty(); remaining = work.run()) {
            progress.accept(remaining);
            Time.sleep(POLL_INTERVAL);
        }
    }

    /// Waits until a volume has the requested size and members, all in sync.
    public void untilSettled(String name) throws IOException, InterruptedException {
        until(
                () -> {
                    VolumeStatus volume = client.volume(name);
                    return volume.settled() ? "" : volume.progress();
                },
                progress);
    }

    /// Waits until nothing needs attention, and every volume has its replicas in sync.
    public void untilHealthy() throws IOException, InterruptedException {
        until(
                () -> {
                    ClusterStatus status = client.status();
                    Stream<String> unsettled = status.unsettled().stream().map(VolumeStatus::progress);
                    return Stream.concat(status.attention().stream(), unsettled)
                            .findFirst()
                            .orElse("");
                },
                progress);
    }
}
