package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedFileServer;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.cluster.simulation.etcd.SimulatedStore;
import dev.lockstep.cluster.simulation.libvirt.FakeLibvirt;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The faults of a history. Most end by themselves after a while, and the others stay until the operator repairs them.
///
/// A fault destroys a disk only while another host has all its data.
final class Faults {
    /// Calls that only read are too frequent to be useful as places for a crash.
    private static final Set<String> QUERIES = Set.of(HostCalls.REPORT.name(), ClusterCalls.STATUS.name());

    private final Operator operator;
    private final Site site;
    private final VolumeMoves volumes;
    private final List<Simulator.Timer> repairs = new ArrayList<>();

    /// The hosts that cannot be started with their disks.
    private final Set<String> destroyed = new TreeSet<>();

    private SimulatedStore.@Nullable Snapshot etcdBackup;
    private List<String> hostsInBackup = List.of();

    /// How many more points the hosts pass until the trap is sprung; negative if none is set.
    private int fuse = -1;

    private boolean trapKills;

    Faults(Operator operator, VolumeMoves volumes) {
        this.operator = operator;
        this.volumes = volumes;
        site = operator.site();
        site.setInterceptor(this::reach);
    }

    List<Move> all() {
        return List.of(
                new Move("crash at a point", 6, () -> setTrap(true)),
                new Move("lose a message", 3, () -> setTrap(false)),
                new Move("kill", 2, () -> fail(operator.anyHost(), SimulatedHost::kill)),
                new Move("power off", 2, () -> fail(operator.anyHost(), SimulatedHost::powerOff)),
                new Move("suspend", 1, () -> fail(operator.anyHost(), SimulatedHost::suspend)),
                new Move("restart", 1, this::restart),
                new Move("reboot", 2, this::reboot),
                new Move("blackout", 1, () -> site.hosts().forEach(host -> fail(host, SimulatedHost::powerOff))),
                new Move("cut a link", 2, this::cutLinks),
                new Move("break a disk", 3, this::breakDisk),
                new Move("corrupt a replica", 1, this::corrupt),
                new Move("break the repository", 2, this::breakRepository),
                new Move("break libvirt", 1, this::breakLibvirt),
                new Move(
                        "stop etcd",
                        1,
                        () -> during(
                                () -> site.etcd().setAvailable(false),
                                () -> site.etcd().setAvailable(true))),
                new Move(
                        "fill etcd",
                        1,
                        () -> during(
                                () -> site.etcd().setAlarm(true),
                                () -> site.etcd().setAlarm(false))),
                new Move("lose etcd's data", 2, this::loseEtcd),
                new Move("lose a disk", 1, this::loseDisk),
                new Move("lose a host during a command", 2, this::commandAfterLoss),
                new Move("repair", 3, this::repairAll));
    }

    private void setTrap(boolean kills) {
        fuse = operator.below(operator.oneIn(2) ? 8 : 40);
        trapKills = kills;
    }

    private void reach(SimulatedHost host, Site.Point point, String subject) throws IOException {
        if (fuse < 0 || QUERIES.contains(subject) || fuse-- > 0) {
            return;
        }
        operator.log("%s fails at %s of %s", host.name(), point, subject);
        if (trapKills) {
            fail(host, operator.oneIn(2) ? SimulatedHost::kill : SimulatedHost::powerOff);
        }
        throw new IOException("the connection was reset");
    }

    private void fail(SimulatedHost host, Consumer<SimulatedHost> fault) {
        during(() -> fault.accept(host), () -> start(host));
    }

    /// The repair is arranged first, because the fault may end the calling thread.
    void during(Runnable fault, Runnable repair) {
        if (!operator.oneIn(6)) {
            repairs.add(Simulator.current()
                    .after(Duration.ofMillis(operator.below(operator.oneIn(2) ? 10_000 : 60_000)), repair));
        }
        fault.run();
    }

    private void start(SimulatedHost host) {
        if (!isDestroyed(host.name())) {
            host.start();
        }
    }

    private void restart() throws IOException, InterruptedException {
        SimulatedHost host = operator.runningHost();
        host.stop();
        fail(host, _ -> {});
    }

    /// Reboots a host, preferably one with a guest.
    private void reboot() throws IOException, InterruptedException {
        List<SimulatedHost> busy = operator.runningHosts().stream()
                .filter(host -> site.hypervisors().instances().stream()
                        .anyMatch(it -> it.machine().equals(host.name())))
                .toList();
        SimulatedHost host = operator.any(busy.isEmpty() ? operator.runningHosts() : busy);
        host.shutDown(Duration.ofSeconds(operator.oneIn(3) ? 6 : 30));
        fail(host, _ -> {});
    }

    private void cutLinks() throws IOException {
        String one = operator.anyHost().name();
        List<String> machines = Stream.concat(
                        site.hosts().stream().map(SimulatedHost::name), Stream.of(SimulatedEtcd.EXTERNAL))
                .filter(it -> !it.equals(one))
                .toList();
        List<String> others = operator.oneIn(3)
                ? machines.stream().filter(_ -> !operator.oneIn(6)).toList()
                : List.of(operator.any(machines));
        operator.log("cutting %s from %s", one, others);
        during(
                () -> others.forEach(it -> site.topology().setCut(one, it, true)),
                () -> others.forEach(it -> site.topology().setCut(one, it, false)));
    }

    private void breakDisk() throws IOException, InterruptedException {
        SimulatedHost host = operator.anyHost();
        Condition fault = operator.any(List.of(Condition.FULL, Condition.READ_ONLY, Condition.FAILING, Condition.HUNG));
        if (operator.oneIn(2)) {
            host.setDisk(fault);
        } else {
            during(() -> host.setDisk(fault), () -> host.setDisk(Condition.WORKING));
        }
        checkStatus();
    }

    /// Replicas have no checksums, so the damage lies beside the blocks that the clients check.
    private void corrupt() throws IOException {
        VolumeRecord volume = operator.any(operator.ledger().dataVolumes());
        operator.ledger().corrupted.add(volume.id());
        site.nodes().corrupt(operator.any(volume.hosts()), volume.name(), Operator.VOLUME_BYTES - 4096);
    }

    SimulatedFileServer repository() {
        return site.fileServer(site.shared());
    }

    void breakRepository() {
        SimulatedFileServer.Condition fault = List.of(
                        SimulatedFileServer.Condition.SLOW,
                        SimulatedFileServer.Condition.FULL,
                        SimulatedFileServer.Condition.HUNG)
                .get(operator.below(3));
        operator.log("the repository is %s", fault);
        repository().setLatency(Duration.ofMillis(20 + operator.below(500)));
        during(() -> repository().setCondition(fault), this::repairRepository);
    }

    void repairRepository() {
        repository().setCondition(SimulatedFileServer.Condition.WORKING);
    }

    private void breakLibvirt() throws IOException {
        FakeLibvirt libvirt = operator.anyHost().libvirt();
        List<Consumer<Boolean>> faults =
                List.of(libvirt::setFailsStarts, libvirt::setFailsMigrations, broken -> libvirt.setAvailable(!broken));
        Consumer<Boolean> fault = operator.any(faults);
        during(() -> fault.accept(true), () -> fault.accept(false));
    }

    static void repair(FakeLibvirt libvirt) {
        libvirt.setFailsStarts(false);
        libvirt.setFailsMigrations(false);
        libvirt.setAvailable(true);
    }

    /// Restores an earlier backup of etcd, or empties it, possibly in a power cut that also costs a host its disk.
    private void loseEtcd() throws IOException, InterruptedException {
        if (etcdBackup == null && operator.oneIn(2)) {
            hostsInBackup = operator.ledger().refresh().catalog().presentNames(_ -> true);
            etcdBackup = site.etcd().snapshot();
            return;
        }
        ClusterStatus status = settle();
        operator.ledger().recordLossOfEtcd();
        if (operator.oneIn(2)) {
            SimulatedHost victim = dispensable(status);
            site.hosts().forEach(host -> fail(host, SimulatedHost::powerOff));
            victim.replaceDisk();
            if (!hostsInBackup.contains(victim.name())) {
                // It would join the restored catalog as a new host, and continue it.
                etcdBackup = null;
            }
            site.hosts().forEach(host -> site.topology().setOn(host.name(), true));
            victim.start();
        }
        operator.log(etcdBackup == null ? "emptying etcd" : "restoring etcd");
        if (etcdBackup == null) {
            site.etcd().wipe();
        } else {
            site.etcd().restore(etcdBackup);
        }
        Time.sleep(Duration.ofSeconds(operator.below(10)));
        if (!operator.oneIn(4)) {
            repairAll();
            var _ = operator.call(ClusterCalls.RECOVER, new ClusterCalls.Recover(false));
        }
    }

    private void loseDisk() throws IOException, InterruptedException {
        SimulatedHost victim = dispensable(settle());
        victim.powerOff();
        victim.replaceDisk();
        // The operator of a history cannot rebuild an etcd that has permanently lost its majority.
        if (destroyed.isEmpty() && operator.oneIn(2) && site.etcd().hasLeader()) {
            destroyed.add(victim.name());
        } else {
            victim.start();
        }
    }

    /// Returns a host that has the only replica of no volume.
    private SimulatedHost dispensable(ClusterStatus status) throws IOException {
        return site.host(operator.any(status.hosts().stream()
                .map(ClusterStatus.HostStatus::name)
                .filter(host -> status.volumes().stream()
                        .noneMatch(it -> it.replicas() < 2
                                && it.members().getFirst().host().equals(host)))
                .toList()));
    }

    /// Kills a host of a healthy cluster, and at once runs a command for which the other hosts suffice.
    private void commandAfterLoss() throws IOException, InterruptedException {
        ClusterStatus status = settle();
        if (status.hosts().size() < 3
                || status.hosts().stream().anyMatch(it -> it.mode() != HostRecord.Mode.ACTIVE)
                || site.etcd().options().members().size() == 2) {
            throw new IOException("the cluster cannot spare a host");
        }
        List<Task.Action> commands = new ArrayList<>();
        for (String name : VolumeMoves.NAMES) {
            VolumeRecord volume = operator.ledger().catalog().volumes().get(name);
            if (volume == null) {
                commands.add(() -> volumes.create(name, 2));
            } else if (volume.replicas() >= 3
                    && volumes.freeVolumes().contains(volume)
                    && operator.ledger().catalog().entries("schedules/").isEmpty()) {
                commands.add(() -> volumes.resize(volume));
                commands.add(() -> volumes.verify(name, false, null));
                // A pin rightly rejects the deletion.
                commands.add(hasPin(volume) ? () -> volumes.resize(volume) : () -> volumes.delete(volume, true));
            }
        }
        Task.Action command = operator.any(commands);
        fail(operator.runningHost(), operator.oneIn(2) ? SimulatedHost::kill : SimulatedHost::powerOff);
        try {
            command.run();
        } catch (IOException e) {
            Invariant.AVAILABLE.require(false, "%s", String.valueOf(e.getMessage()));
        }
    }

    private boolean hasPin(VolumeRecord volume) {
        return new SnapshotIndex(operator.ledger().catalog())
                .of(volume).stream()
                        .anyMatch(it -> !SnapshotIndex.holders(operator.ledger().view(), it)
                                .isEmpty());
    }

    /// Repairs all faults, and returns a status in which nothing needs attention.
    ///
    /// @throws IOException if the cluster does not reach that by itself
    ClusterStatus settle() throws IOException, InterruptedException {
        repairAll();
        Deadline deadline = Deadline.after(Duration.ofSeconds(20));
        for (int clean = 0; deadline.pause(Duration.ofSeconds(2)); ) {
            ClusterStatus status = operator.status();
            boolean healthy =
                    !status.needsAttention() && status.volumes().stream().allMatch(VolumeStatus::settled);
            clean = healthy ? clean + 1 : 0;
            if (clean == 2) {
                return status;
            }
        }
        throw new IOException("the cluster needs attention");
    }

    /// Lets no further fault happen or end by itself.
    void stop() {
        fuse = -1;
        repairs.forEach(Simulator.Timer::cancel);
        repairs.clear();
    }

    void repairAll() throws InterruptedException {
        stop();
        repairRepository();
        site.topology().repairLinks();
        site.etcd().setAvailable(true);
        site.etcd().setAlarm(false);
        for (SimulatedHost host : site.hosts()) {
            host.repairDrives();
            start(host);
            repair(host.libvirt());
        }
        for (SimulatedHost host : site.hosts()) {
            host.awaitStart();
        }
    }

    boolean isDestroyed(String host) {
        return destroyed.contains(host);
    }

    /// Gives a destroyed host new hardware.
    void replace(String host) {
        destroyed.remove(host);
    }

    /// The status must name each host that responds, and whose service has had a read-only pool for some seconds.
    void checkStatus() throws IOException, InterruptedException {
        List<SimulatedHost> readOnly = operator.runningHosts().stream()
                .filter(it -> it.disk() == Condition.READ_ONLY
                        && DriveRecord.find(it.catalog(), it.name(), DriveRecord.FIRST)
                                .filter(drive -> !drive.removing())
                                .isPresent())
                .toList();
        List<BooleanSupplier> unchanged =
                readOnly.stream().map(SimulatedHost::sameProcess).toList();
        Time.sleep(Duration.ofSeconds(readOnly.isEmpty() ? 0 : 5));
        ClusterStatus status = operator.status();
        for (SimulatedHost host : readOnly) {
            Invariant.TRUTH.require(
                    host.disk() != Condition.READ_ONLY
                            || !unchanged.get(readOnly.indexOf(host)).getAsBoolean()
                            || status.hosts().stream().noneMatch(it -> it.name().equals(host.name()) && it.online())
                            || status.problems().stream()
                                    .anyMatch(it -> host.name().equals(it.host())),
                    "the status does not report the read-only pool of %s",
                    host.name());
        }
    }
}
