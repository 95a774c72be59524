package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.WriterWatch;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// Finds the host that keeps reading a volume while no other host uses it, so that the primary role moves there.
///
/// Forwarded reads do not name their host. The primary therefore times them together, and then asks the hosts for
/// their rates. [#sample] runs on the loop of [VolumeWorkers], and the rest on the volume's worker.
final class ReaderFollowing {
    /// Fewer reads in a second do not justify the pause of a switchover.
    private static final int READS_MIN = 50;

    private static final String ANY_HOST = "";

    /// How long the result of a survey is used.
    private static final Duration VALIDITY = Duration.ofSeconds(2);

    private final String name;
    private final LocalHost host;
    private final WriterWatch watch = new WriterWatch();
    private Optional<String> reader = Optional.empty();
    private long surveyNanos;

    ReaderFollowing(String name, LocalHost host) {
        this.name = name;
        this.host = host;
    }

    /// Looks at the reads since the last call, and returns whether a survey is due. It does not block.
    boolean sample(ClusterView view, VolumeRecord volume) {
        return host.nodes().served(name).map(ServedVolume::pollForwardedReads).orElse(0L) >= READS_MIN
                // The role stays with a guest.
                && view.membership(volume).filter(it -> it.writers().isEmpty()).isPresent()
                && watch.observe(ANY_HOST, Time.nanos());
    }

    /// Asks the hosts which of them use the volume, if that is due, and returns whether it has found a lone reader.
    boolean survey(ClusterView view, VolumeRecord volume) {
        if (watch.writer(Time.nanos()).isEmpty()) {
            return false;
        }
        surveyNanos = Time.nanos();
        watch.recordAttempt(surveyNanos);
        Map<String, HostReport> reports = HostCalls.reports(host, view, volume, view::isOnline);
        List<String> users = reports.entrySet().stream()
                .filter(it -> uses(it.getValue(), volume))
                .map(Map.Entry::getKey)
                .toList();
        boolean isComplete = reports.keySet().containsAll(view.online().keySet());
        reader = isComplete && users.size() == 1 ? Optional.of(users.getFirst()) : Optional.empty();
        return reader.isPresent();
    }

    /// Whether a host has clients that are active, or that may resume their writes.
    private static boolean uses(HostReport report, VolumeRecord volume) {
        HostReport.VolumeReport use = report.volumes().get(volume.id());
        return use != null && use.clients() > 0 && (use.writer() || report.io().containsKey(volume.id()));
    }

    /// Returns the reader that a survey has just found, once.
    Optional<String> takeReader() {
        Optional<String> found = reader.filter(_ -> Time.since(surveyNanos).compareTo(VALIDITY) <= 0);
        reader = Optional.empty();
        return found;
    }
}
