package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.report.VolumeCopies.Copy;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.Diagnosis;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Recover;
import dev.lockstep.cluster.volume.VolumeObserver;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The commands that show the copies of a volume, and make it serve from the one that an operator chooses.
public record RecoveryCommands(
        LocalHost host, VolumeWorkers workers, VolumeObserver.StatusSource statuses, HistoryListener users) {
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final Duration START_TIMEOUT = Duration.ofSeconds(15);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    /// Receives the `VolumeFence.history` of a copy that is about to be promoted by force, so that the volume's
    /// user can detect a loss of writes.
    public interface HistoryListener {
        void recordHistory(String volume, String history) throws IOException, InterruptedException;
    }

    /// A node rejects a promotion until it has read the newest membership record, or has found it missing.
    private static final int REJECTIONS_MAX = 15;

    private static final Call<Promote, Nothing> PROMOTE = Call.internal(
                    "x-host-recover",
                    "Promotes this host's replica, and lets it serve below the minimum.",
                    Promote.class,
                    Nothing.class)
            .within(TIMEOUT);

    private record Promote(
            @Argument("The volume's name.") String name,
            @Argument("The volume's ID.") String id,

            @Argument("Proceed even if flushed writes may be lost.")
            boolean force) {}

    /// A volume at one time.
    ///
    /// @param serves whether its primary works, even if a revert keeps the clients out
    private record Survey(ClusterView view, VolumeStatus status, Diagnosis diagnosis, boolean serves) {

        /// Returns the hosts whose copies the primary does not overwrite, because they have other writes.
        List<String> diverged() {
            return status.primary() == null ? List.of() : diagnosis.aheadOf(status.primary());
        }
    }

    public List<Command<?>> commands() {
        return List.of(
                VolumeCalls.COPIES.serve(it -> copies(survey(it.name()))),
                VolumeCalls.RECOVER.serve((it, caller) -> {
                    host.attempt("recover the volume", it.name(), () -> recover(it, Wanted.by(caller)));
                    return survey(it.name()).status();
                }),
                PROMOTE.perform(this::promote));
    }

    private Survey survey(String name) throws IOException, InterruptedException {
        ClusterView before = host.newestView();
        VolumeRecord volume = before.volume(name);
        Map<String, HostReport> reports = HostCalls.reports(host, before, volume);
        ClusterView view = host.withNewestRecords(before);
        VolumeStatus status = statuses.of(view, reports, volume);
        return new Survey(
                view,
                status,
                new Diagnosis(view, volume, reports),
                status.inSync() > 0 && HostReport.hasWorkingPrimary(reports, view, volume));
    }

    private static VolumeCopies copies(Survey survey) {
        VolumeStatus status = survey.status();
        return new VolumeCopies(
                status.name(),
                status.health(),
                survey.diagnosis().best().map(Copy::host).orElse(null),
                survey.diagnosis().copies(),
                status.notes());
    }

    private void recover(Recover request, Wanted wanted) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        Survey survey = awaitStart(request);
        String id = survey.status().id();
        boolean promoted = false;
        int rejections = 0;
        while (!isRecovered(survey, request, promoted)) {
            if (deadline.hasPassed()) {
                throw new IOException("it does not serve after %d s; %s"
                        .formatted(
                                TIMEOUT.toSeconds(),
                                String.join("; ", survey.status().notes())));
            }
            check(survey, request);
            if (!promoted) {
                wanted.require();
            }
            try {
                Nothing _ =
                        host.peers().call(request.from(), PROMOTE, new Promote(request.name(), id, request.force()));
                promoted = true;
            } catch (IOException e) {
                if (++rejections == REJECTIONS_MAX) {
                    throw new IOException("on %s: %s".formatted(request.from(), e.getMessage()), e);
                }
            }
            Time.sleep(POLL_INTERVAL);
            survey = survey(request.name());
        }
        HostCalls.awaitServing(host, request.name(), id, 0);
    }

    /// Surveys the volume once the chosen host has had time to take its lease and to start its replica.
    private Survey awaitStart(Recover request) throws IOException, InterruptedException {
        HostCalls.awaitLeases(host, request.from()::equals);
        Deadline deadline = Deadline.after(START_TIMEOUT);
        Survey survey = survey(request.name());
        while (survey.diagnosis().mayBeStarting(request.from()) && deadline.pause(POLL_INTERVAL)) {
            survey = survey(request.name());
        }
        return survey;
    }

    /// @param promoted whether the chosen host has been promoted. If it is drained, it hands the role on at once
    private static boolean isRecovered(Survey survey, Recover request, boolean promoted) {
        if (request.from().equals(survey.status().primary())) {
            return survey.serves() && (survey.diverged().isEmpty() || (promoted && !request.force()));
        }
        return survey.serves() && promoted && !survey.diverged().contains(request.from());
    }

    private static void check(Survey survey, Recover request) throws IOException {
        VolumeStatus status = survey.status();
        String overview = "see `lockstep volume recover %s`".formatted(status.name());
        if (status.health() == VolumeStatus.Health.CREATING) {
            throw new IOException("it is still being created; try again when that is complete");
        }
        if (!survey.view().isCurrent()) {
            throw new IOException(survey.view().fault());
        }
        Copy copy = survey.diagnosis().copies().stream()
                .filter(it -> it.host().equals(request.from()))
                .findFirst()
                .orElseThrow(() ->
                        new IOException("%s has no copy of it; %s".formatted(Names.quote(request.from()), overview)));
        if (copy.obstacle() != null) {
            throw new IOException(copy.obstacle() + "; " + overview);
        }
        // Advice that has become obsolete must not replace the data of a volume that has come back.
        if (survey.serves()
                && !copy.host().equals(status.primary())
                && !survey.diverged().contains(copy.host())) {
            throw new IOException(
                    "it serves from the copy on %s, and needs no recovery; see `lockstep volume status %s`"
                            .formatted(status.primary(), status.name()));
        }
        Optional<String> objection = survey.diagnosis().objectionTo(copy);
        if (objection.isPresent()) {
            throw new IOException(objection.get() + "; " + overview);
        }
        if (copy.needsForce() && !request.force()) {
            throw new IOException(
                    "the copy on %s may lack flushed writes: choosing it may lose %s. To accept that, pass --force; for the other copies, %s"
                            .formatted(copy.host(), copy.loss(), overview));
        }
    }

    private static boolean hasFailedDisk(MemberNode node) {
        return node.copyStatus().filter(it -> it.disk() == DiskState.FAILED).isPresent();
    }

    /// Restarts a primary whose image was damaged while it ran. It accepts no writes until the image is opened again.
    private MemberNode restart(String name) throws IOException, InterruptedException {
        try {
            host.nodes().stopReplica(name);
        } catch (IOException _) {
            // A damaged image cannot be flushed, and is closed nevertheless.
        }
        workers.wake(name);
        for (Deadline deadline = Deadline.after(TIMEOUT); deadline.pause(POLL_INTERVAL); ) {
            Optional<MemberNode> node =
                    host.nodes().replica(name).filter(it -> it.membership().isPresent());
            if (node.isPresent()) {
                return node.get();
            }
        }
        throw new IOException(
                "its damaged replica does not start again; see `lockstep volume status %s`".formatted(name));
    }

    /// Repeating it has no further effect.
    private void promote(Promote request) throws IOException, InterruptedException {
        VolumeRecord volume = host.view().volume(request.name());
        // The promotion of a replica without a membership record would found a new, empty volume.
        MemberNode node = host.nodes()
                .replica(volume.selector())
                .filter(it ->
                        volume.id().equals(request.id()) && it.membership().isPresent())
                .orElseThrow(() -> new IOException("no replica with data of that volume is running"));
        String history = node.status().generation();
        if (request.force() && history != null) {
            users.recordHistory(volume.name(), history);
        }
        if (request.force() && node.status().role() == Role.PRIMARY && hasFailedDisk(node)) {
            node = restart(request.name());
        }
        if (node.status().role() != Role.PRIMARY) {
            // The command has checked the catalog in this etcd, which may have replaced that of the lost primary.
            host.nodes().trustArbiter(volume.selector());
            Side.FailoverOutcome _ = node.failover(FailoverTo.LATEST, request.force());
        } else if (request.force()) {
            node.resync(true);
        }
        if (node.status().holdsWrites()) {
            node.goAlone();
        }
    }
}
