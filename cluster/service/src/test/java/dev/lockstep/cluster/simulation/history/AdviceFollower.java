package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.Scratch;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/// An operator who repairs only what the status names, and does exactly what it advises.
///
/// Each alternative gets some time to work before the next is tried, and one that may lose data comes last.
final class AdviceFollower {
    private static final Duration TIMEOUT = Duration.ofMinutes(10);
    private static final Duration INTERVAL = Duration.ofSeconds(5);

    /// How long a problem may outlast one alternative.
    private static final Duration TRIAL = Duration.ofSeconds(60);

    private final Operator operator;
    private final Site site;
    private final Ledger ledger;
    private final Moves moves;

    /// The [Time#nanos] since which the status has had each choice.
    private final Map<Problem.Choice, Long> since = new HashMap<>();

    AdviceFollower(Operator operator, Moves moves) {
        this.operator = operator;
        this.moves = moves;
        site = operator.site();
        ledger = operator.ledger();
    }

    /// Returns when nothing needs attention on any host, or fails the history.
    void run() throws InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        List<String> last = List.of();
        for (int round = 0, clean = 0;
                clean == 0 || clean < operator.runningHosts().size();
                round++) {
            List<String> open;
            try {
                List<SimulatedHost> hosts = operator.runningHosts();
                open = step(
                        Operator.status(hosts.isEmpty() ? operator.runningHost() : hosts.get(round % hosts.size())));
            } catch (IOException e) {
                open = List.of("no status: " + e.getMessage());
                site.hosts().stream()
                        .filter(it -> !moves.faults().isDestroyed(it.name()))
                        .forEach(SimulatedHost::start);
            }
            clean = open.isEmpty() ? clean + 1 : 0;
            if (!open.equals(last)) {
                operator.log("the status has %s", open);
                last = open;
            }
            Invariant.ADVICE.require(
                    open.isEmpty() || !deadline.hasPassed(),
                    "the status still has %s, with the advice %s",
                    open,
                    since.keySet());
            Time.sleep(open.isEmpty() ? Duration.ofSeconds(1) : INTERVAL);
        }
    }

    /// Follows the advice of one status, and returns what needs attention.
    private List<String> step(ClusterStatus status) throws InterruptedException {
        // A host that has lost its pool and founded the cluster again cannot name the others, but the operator can.
        ledger.catalog().presentHosts().stream()
                .filter(known ->
                        status.hosts().stream().noneMatch(it -> it.name().equals(known.name())))
                .forEach(known -> startHost(site.host(known.name())));
        // The warnings on backups name the repository's error in their text.
        if (status.problems().stream().anyMatch(it -> it.cause() == ProblemKind.ofSchedule(Schedule.BACKUP))) {
            moves.faults().repairRepository();
        }
        List<Problem.Choice> choices = status.problems().stream()
                .filter(it -> it.severity() != Problem.Severity.NOTICE)
                .flatMap(it -> it.advice().stream())
                .distinct()
                .toList();
        choices.forEach(choice -> since.putIfAbsent(choice, Time.nanos()));
        if (status.fault() == null) {
            since.keySet().retainAll(choices);
        }
        for (Problem.Choice choice : choices) {
            long rounds = Time.since(Objects.requireNonNull(since.get(choice))).dividedBy(TRIAL);
            Advice advice = choice.alternatives()
                    .get((int) (rounds % choice.alternatives().size()));
            try {
                if (!advice.losesData() || rounds >= 2) {
                    follow(advice, site.host(advice.host() == null ? status.host() : advice.host()));
                }
            } catch (IOException e) {
                operator.log("the advice %s has failed: %s", advice, String.valueOf(e.getMessage()));
            }
        }
        return Stream.concat(
                        status.attention().stream(),
                        status.unsettled().stream().map(it -> it.name() + " is not settled"))
                .toList();
    }

    private void follow(Advice advice, SimulatedHost host) throws IOException, InterruptedException {
        String volume = String.valueOf(advice.volume());
        String guest = String.valueOf(advice.guest());
        String driveClass = Objects.requireNonNullElse(advice.driveClass(), "");
        switch (advice.action()) {
            case WAIT, NONE, OTHER -> {}
            case START_HOST -> startHost(host);
            case ADD_HOST -> addHost();
            case REPAIR_LINKS -> site.topology().repairLinks();
            case REPAIR_POOL, REPAIR_REPLICA -> host.repairDrives();
            case ADD_SPACE -> moves.drives().addSpace(host, driveClass);
            case ADD_DRIVE -> moves.drives().add(host, driveClass);
            case REMOVE_DRIVE, KEEP_DRIVE ->
                operator.call(
                        DriveCalls.REMOVE,
                        new DriveCalls.Remove(
                                host.name(), String.valueOf(advice.item()), advice.action() == Action.KEEP_DRIVE));
            case DELETE_ORPHAN -> Scratch.delete(Path.of(String.valueOf(advice.item())));
            case START_ETCD -> startEtcd();
            case MAINTAIN_ETCD -> site.etcd().setAlarm(false);
            case PREPARE_HOST -> {
                site.hosts().forEach(it -> Faults.repair(it.libvirt()));
                moves.guests().undefineNamesake(host, guest);
            }
            case SET_GUEST_HOSTS ->
                operator.call(GuestCalls.SET, new GuestCalls.Change(guest, null, null, null, List.of()));
            case ADD_ETCD -> moves.hosts().addEtcd(advice.host() == null ? operator.runningHost() : host);
            case RECOVER_CLUSTER -> operator.call(ClusterCalls.RECOVER, new ClusterCalls.Recover(advice.force()));
            case REMOVE_HOST -> {
                if (moves.faults().isDestroyed(host.name())) {
                    moves.hosts().remove(host.name(), advice.force());
                }
            }
            case RESUME_HOST -> moves.hosts().resume(host.name());
            case REJOIN_HOST -> moves.hosts().join(operator.runningHost().name(), host.name());
            case SET_ADDRESS -> moves.hosts().setAddress(host, String.valueOf(advice.item()), false);
            case ROTATE_KEY -> moves.hosts().rotateKey();
            case COMPLETE_SHUTDOWN, CANCEL_SHUTDOWN -> operator.call(ClusterCalls.CANCEL_SHUTDOWN, Call.NOTHING);
            case RECOVER_VOLUME -> recover(advice);
            case MOVE_VOLUME -> operator.call(VolumeCalls.MOVE, new VolumeCalls.Move(volume, host.name(), null, null));
            case KEEP_ONE_REPLICA -> operator.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, 1L, null, null));
            case REPAIR_VOLUME -> moves.volumes().verify(volume, true, operator.any(repairSources(volume)));
            case RESTORE_VOLUME -> {
                moves.faults().repairRepository();
                Target subject =
                        ledger.catalog().guestOf(volume).map(Target::guest).orElse(Target.volume(volume));
                moves.backups().restore(subject, subject.name(), _ -> {});
            }
            case REMOUNT_VOLUME -> {
                moves.mounts().unmount(host, volume);
                moves.mounts().mount(ledger.view().volume(volume), advice.force());
            }
            case DELETE_SNAPSHOT -> moves.snapshots().delete(snapshot(advice));
            case RAISE_SNAPSHOT_LIMIT -> moves.snapshots().limit(volume, 0, 0);
            case REVERT_SNAPSHOT -> moves.snapshots().revert(snapshot(advice));
            case RUN_SCHEDULE -> {
                // The message has the error of the last run, which for a guest can be that of libvirt.
                site.hosts().forEach(it -> Faults.repair(it.libvirt()));
                var _ = operator.call(ScheduleCalls.RUN, selection(advice).run(false));
            }
            case REMOVE_SCHEDULE -> operator.call(ScheduleCalls.REMOVE, selection(advice));
            case START_GUEST -> moves.guests().start(guest, false);
            case RESTART_GUEST -> {
                GuestMoves.stopIfPresent(operator, guest);
                moves.guests().start(guest, false);
            }
            case EDIT_DOMAIN -> {
                moves.guests().undefineNamesake(host, guest);
                moves.media().ejectMissing(guest);
            }
            case REVIEW_DEFINITION -> {
                var _ = host.libvirt().deleteKeptDefinition(String.valueOf(advice.item()));
            }
            case DISCARD_LOCAL -> moves.guests().start(guest, true);
            default -> operator.log("cannot follow %s", advice);
        }
    }

    /// Returns a volume's hosts, or the replicas in sync if all of those are leaving.
    private List<String> repairSources(String name) throws IOException {
        VolumeRecord volume = ledger.view().volume(name);
        return ledger.view()
                .membership(volume)
                .map(it -> it.inSync().stream().sorted().toList())
                .filter(it -> it.stream().noneMatch(volume.hosts()::contains))
                .orElse(volume.hosts());
    }

    private void startHost(SimulatedHost host) {
        if (host.isServing()) {
            // A service that runs, and counts as offline, is cut off.
            site.topology().repairLinks();
        } else if (!moves.faults().isDestroyed(host.name())) {
            host.start();
        }
    }

    /// Makes one more host available: a drained one, a new one, or a destroyed one with new hardware.
    private void addHost() throws IOException, InterruptedException {
        ClusterView view = ledger.refresh();
        for (HostRecord host : view.catalog().presentHosts()) {
            if (host.mode() != HostRecord.Mode.ACTIVE) {
                moves.hosts().resume(host.name());
                return;
            }
        }
        moves.hosts().add();
    }

    private void startEtcd() {
        site.etcd().setAvailable(true);
        site.topology().repairLinks();
        for (Address member : site.etcd().options().members()) {
            String machine = Topology.machineAt(((Address.Tcp) member).host());
            if (Site.NAMES.contains(machine) && !moves.faults().isDestroyed(machine)) {
                site.host(machine).start();
            }
        }
    }

    private void recover(Advice advice) throws IOException, InterruptedException {
        VolumeRecord volume = ledger.view().volume(String.valueOf(advice.volume()));
        if (advice.losesData()) {
            ledger.of(volume).contents.forgive();
        }
        var _ = operator.call(
                VolumeCalls.RECOVER,
                new VolumeCalls.Recover(volume.name(), String.valueOf(advice.host()), advice.force()));
    }

    private Snapshot snapshot(Advice advice) throws IOException {
        return operator.any(ledger.snapshots().stream()
                .filter(it -> it.name().equals(advice.item())
                        && (it.volume().equals(advice.volume())
                                || (it.guest() != null && it.guest().name().equals(advice.guest()))))
                .toList());
    }

    private static ScheduleCalls.Selection selection(Advice advice) {
        return new ScheduleCalls.Selection(String.valueOf(advice.item()), advice.volume(), advice.guest());
    }
}
