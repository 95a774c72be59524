package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// The command that deletes a volume, and its conditions, which the deletion of a guest shares.
public record VolumeDeletion(
        LocalHost host, VolumeCreation creation, VolumeObserver observer, List<VolumeDependent> dependents) {
    private static final Duration RETRY_INTERVAL = Duration.ofSeconds(1);

    public Command<?> command() {
        return VolumeCalls.DELETE.serve((it, caller) -> {
            host.attempt("delete the volume", it.name(), () -> delete(it.name(), it.snapshots(), Wanted.by(caller)));
            return Call.NOTHING;
        });
    }

    private void delete(String name, boolean withSnapshots, Wanted wanted) throws IOException, InterruptedException {
        ClusterView before = host.store().refresh();
        VolumeRecord volume = before.volume(name);
        VolumeClaim.requireNoHolder(before.catalog(), name);
        requireDeletable(before, volume, withSnapshots);
        Map<String, HostReport> reports = requireNoClients(before, volume);
        ClusterView _ = host.store().update(view -> {
            requireDeletable(view, volume, withSnapshots);
            wanted.require();
            CatalogEdit edit = new CatalogEdit();
            addTo(edit, view.catalog(), volume);
            return edit;
        });
        awaitCleanUp(name, reports);
    }

    /// Adds the deletion of a volume, with its settings and its dependents' keys, to an edit.
    public void addTo(CatalogEdit edit, Catalog catalog, VolumeRecord volume) throws IOException {
        VolumeClaim.requireNoHolder(catalog, volume.name());
        edit.delete(catalog.current(volume).orElseThrow(() -> new IOException("it was deleted meanwhile")));
        dependents.forEach(it -> it.addDeletion(edit, catalog, volume));
        Stream.of(VolumeSettings.key(volume), ClusterView.differenceKey(volume))
                .filter(key -> catalog.get(key).isPresent())
                .forEach(edit::delete);
    }

    /// Waits until a deletion is visible in the pools and exports of the hosts that have responded.
    public void awaitCleanUp(String name, Map<String, HostReport> reports) throws InterruptedException {
        creation.awaitCleanUp(
                name, it -> reports.containsKey(it) && reports.get(it).poolFault() == null);
    }

    /// Returns the number of a volume's clients, without those that are just disconnecting.
    public int clients(VolumeRecord volume) throws IOException, InterruptedException {
        return observer.await(volume.name(), it -> it.status().clients() == 0, VolumeStatus.DISCONNECT_TIMEOUT)
                .status()
                .clients();
    }

    /// Rejects a volume if it or one of its snapshots may have clients, and returns the hosts' reports on it.
    public Map<String, HostReport> requireNoClients(ClusterView before, VolumeRecord volume)
            throws IOException, InterruptedException {
        int _ = clients(volume);
        // A host that has lost etcd has no lease, but still serves its clients.
        Map<String, HostReport> reports = HostCalls.reports(host, before, volume, _ -> true);
        // A host that has just died keeps its lease for a few seconds, or is restarted meanwhile.
        for (Deadline deadline = Deadline.after(host.failoverTimeout());
                !reports.keySet().containsAll(host.view().online().keySet()) && deadline.pause(RETRY_INTERVAL); ) {
            reports.putAll(HostCalls.reports(host, before, volume, it -> !reports.containsKey(it)));
        }
        // Clients may have connected to the other hosts during that wait.
        reports.putAll(HostCalls.reports(host, before, volume, reports::containsKey));
        for (HostRecord other : before.catalog().presentHosts()) {
            HostReport report = reports.get(other.name());
            if (report == null && host.view().isOnline(other.name())) {
                throw new IOException(
                        "%s does not respond, and may have clients of it; try again".formatted(other.name()));
            }
            if (report != null && report.clients(volume) > 0) {
                throw new IOException("it has clients on %s; disconnect them first".formatted(other.name()));
            }
        }
        for (VolumeDependent dependent : dependents) {
            dependent.requireNoClients(before, volume, reports);
        }
        return reports;
    }

    private void requireDeletable(ClusterView view, VolumeRecord volume, boolean withSnapshots) throws IOException {
        for (VolumeDependent dependent : dependents) {
            dependent.checkDeletion(view, volume, withSnapshots);
        }
    }
}
