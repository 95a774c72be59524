package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.backup.SiteRestoreRecord;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.claim.ClaimProblems;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.etcd.EtcdProbe;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.host.StatusSample;
import dev.lockstep.cluster.keys.LocalKeys;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.status.StatusBuilder;
import dev.lockstep.cluster.volume.planning.Planning;
import dev.lockstep.cluster.volume.planning.Rebalancer;
import dev.lockstep.cluster.volume.replica.VolumeWorkers;
import dev.lockstep.control.command.Command;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The commands that combine the state of this host's services, and that of all hosts.
record StatusCommands(
        LocalHost host,
        EtcdMembers etcd,
        Planning planning,
        VolumeWorkers workers,
        GuestService guests,
        SnapshotService snapshots,
        Scheduler scheduler,
        LocalKeys keys,
        VolumeKeys volumeKeys) {
    List<Command<?>> commands() {
        return List.of(
                ClusterCalls.STATUS.serve(_ -> status()),
                ClusterCalls.CLIENT_LIST.serve(it -> volumesWithClients(it.name())),
                HostCalls.REPORT.serve(it -> workers.report(it.volume())
                        .withSnapshots(snapshots.holdings(it.volume()))
                        .withAbsences(planning.absences())
                        .withMissingKeys(volumeKeys.missing())));
    }

    private ClusterStatus status() throws InterruptedException {
        EtcdProbe.Examination examination = etcd.examine();
        StatusSample sample = StatusSample.take(host);
        ClusterView view = sample.view();
        Map<String, HostReport> reports = sample.reports();
        EtcdHealth health = examination.await(view).health();
        Note fault = Optional.ofNullable(host.fault(view)).orElse(health.fault());
        List<Problem> further = new ArrayList<>(keys.problems(view));
        further.addAll(Rebalancer.problems(view));
        further.addAll(SiteRestoreRecord.problems(view.catalog()));
        further.addAll(ClaimProblems.find(host.peers(), view.catalog(), reports.keySet()));
        // An alarm also blocks the remedy for the host's fault.
        Note ofEtcd = health.fault();
        if (ofEtcd != null && !ofEtcd.equals(fault) && host.store().isConnected()) {
            further.add(Problem.of(ProblemKind.ETCD, ofEtcd));
        }
        return new StatusBuilder(
                        view, reports, host.config().export(), SpaceMeter.forStatus(host, reports::containsKey))
                .cluster(
                        host.name(),
                        keys.explain(fault),
                        guests.awaitStatus(view, reports.keySet()),
                        scheduler.status(view),
                        health,
                        further);
    }

    private String[] volumesWithClients(String name) {
        Catalog catalog = host.view().catalog();
        List<HostRecord> asked = catalog.presentHosts(name::equals);
        HostReport report = host.peers()
                .gather(asked, HostCalls.REPORT, new HostCalls.Report(null))
                .get(name);
        return catalog.volumes().values().stream()
                .filter(volume -> report != null && report.clients(volume) > 0)
                .map(VolumeRecord::name)
                .toArray(String[]::new);
    }
}
