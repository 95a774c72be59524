package dev.lockstep.cluster.service;

import dev.lockstep.block.IoConsumer;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.Drain;
import dev.lockstep.cluster.ClusterCalls.Remove;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdAssessment;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.etcd.EtcdProbe;
import dev.lockstep.cluster.guest.Evacuation;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.Maintenance;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The commands that drain, resume and remove hosts, and show and add their members of etcd.
record HostCommands(LocalHost host, EtcdMembers etcd, Evacuation guests) {
    List<Command<?>> commands() {
        return List.of(
                ClusterCalls.DRAIN.perform(it -> host.attempt("drain the host", it.name(), () -> drain(it))),
                ClusterCalls.RESUME.perform(it -> host.attempt("resume the host", it.name(), () -> resume(it.name()))),
                ClusterCalls.REMOVE.perform(it -> host.attempt("remove the host", it.name(), () -> remove(it))),
                ClusterCalls.ETCD_MEMBERS.serve(_ -> etcd.list().toArray(EtcdMember[]::new)),
                ClusterCalls.ADD_ETCD.serve(_ -> {
                    host.attempt("add an etcd member on", host.name(), etcd::add);
                    return etcd.list().toArray(EtcdMember[]::new);
                }));
    }

    /// The check is a part of the transaction, so two commands cannot each rely on the other's host.
    private void setMode(String name, HostRecord.Mode mode, IoConsumer<ClusterView, IOException> check)
            throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            HostRecord before = view.host(name);
            if (before.mode() == mode) {
                return new CatalogEdit();
            }
            check.run(view);
            CatalogEdit edit = new CatalogEdit().put(before.withMode(mode));
            // A host that joins under the name has another pool.
            if (mode == HostRecord.Mode.REMOVED) {
                RepairRecord.ofHost(view.catalog(), name).keySet().forEach(edit::delete);
                DriveRecord.recorded(view.catalog(), name).forEach(it -> edit.delete(it.key()));
            }
            return edit;
        });
    }

    /// Ends a drain, and the warnings about its failed migrations and the host's drives.
    private void resume(String name) throws IOException, InterruptedException {
        setMode(name, HostRecord.Mode.ACTIVE, _ -> {});
        guests.forgetFailures(name);
        ClusterView _ = host.store().update(view -> {
            CatalogEdit edit = new CatalogEdit();
            RepairRecord.failingDrives(view.catalog(), name)
                    .forEach(it -> edit.put(
                            RepairRecord.key(it),
                            RepairRecord.of(view.catalog(), it).acknowledged()));
            return edit;
        });
    }

    /// Returns the reports of the hosts that respond, once those have their leases.
    private Map<String, HostReport> reports() throws IOException, InterruptedException {
        Map<String, HostReport> reports = HostCalls.reports(host, host.store().refresh());
        HostCalls.awaitLeases(host, reports::containsKey);
        return reports;
    }

    private void drain(Drain request) throws IOException, InterruptedException {
        String name = request.name();
        // The reports may lack a snapshot that is taken after this.
        ClusterView seen = host.view();
        EtcdProbe.Examination examination = etcd.examine();
        Map<String, HostReport> reports = request.force() ? Map.of() : reports();
        EtcdAssessment members = examination.await(seen);
        if (members.fault() != null && !request.force()) {
            throw new IOException(String.valueOf(members.fault()));
        }
        SpaceMeter meter = new SpaceMeter(host);
        if (request.replicas()) {
            // This measures outside the transaction.
            var _ = Maintenance.evacuationObstacle(HostReport.confirm(host.view(), reports), name, meter);
        }
        setMode(name, request.replicas() ? HostRecord.Mode.EVACUATED : HostRecord.Mode.DRAINED, latest -> {
            ClusterView view = HostReport.confirm(latest, reports);
            Optional<String> obstacle = request.replicas()
                    ? Maintenance.evacuationObstacle(view, name, meter.at(latest))
                    : Maintenance.drainObstacle(
                                    view, name, (other, volume) -> HostReport.runsCopy(reports, other, volume))
                            .or(() -> new Copies(seen, reports).soleCopyOn(name));
            obstacle = obstacle.or(() -> members.in(latest).drainObstacle(name));
            if (obstacle.isPresent() && !request.force()) {
                throw new IOException(obstacle.get() + ", or pass --force");
            }
        });
        guests.forgetFailures(name);
    }

    /// The member of etcd is removed first, because the command can be repeated only while the catalog has the host.
    private void remove(Remove request) throws IOException, InterruptedException {
        Map<String, HostReport> reports = reports();
        ClusterView before = host.store().refresh();
        HostRecord leaving = before.host(request.name());
        checkRemoval(before, reports, request);
        etcd.remove(leaving, request.force());
        setMode(request.name(), HostRecord.Mode.REMOVED, view -> checkRemoval(view, reports, request));
    }

    private static void checkRemoval(ClusterView latest, Map<String, HostReport> reports, Remove request)
            throws IOException {
        ClusterView view = HostReport.confirm(latest, reports);
        Optional<String> obstacle = Maintenance.removalObstacle(view, request.name(), true)
                .or(() -> DeletionRule.objectionToRemoval(view, reports, request.name(), Copies::objection))
                .or(() -> VolumeClaim.heldBy(view.catalog(), request.name()).stream()
                        .filter(_ -> !request.force())
                        .findFirst()
                        .flatMap(it -> VolumeClaim.held(view.catalog(), it))
                        .map(VolumeClaim::describe))
                .or(() -> Maintenance.removalObstacle(view, request.name(), request.force()));
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get());
        }
    }
}
