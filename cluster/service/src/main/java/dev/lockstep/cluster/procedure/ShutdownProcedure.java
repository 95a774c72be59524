package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.Stopped;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Predicate;

/// Shuts down all guests, and then stops the volumes and the service of every host.
///
/// @param force whether to power off the guests that do not shut down, and to disconnect other clients
/// @param progress receives what the procedure is waiting for, at each poll
public record ShutdownProcedure(ClusterClient client, boolean force, Consumer<String> progress) {
    private static final Duration POWER_OFF_TIMEOUT = Duration.ofMinutes(1);

    /// Allows for brief clients, such as the copy of a guest's firmware state.
    private static final Duration CLIENT_TIMEOUT = Duration.ofSeconds(5);

    /// Returns the result of each host. It fails unless every online host has stopped.
    ///
    /// @param timeout how long all guests together may take to shut down
    public Stopped run(Duration timeout) throws IOException, InterruptedException {
        requireNoClients(volume -> volume.guest() == null, "");
        Nothing _ = client.call(ClusterCalls.SHUTDOWN, new ClusterCalls.Shutdown(false));
        List<String> running = awaitGuests(timeout);
        if (!running.isEmpty() && force) {
            progress.accept("powering off " + String.join(", ", running));
            Nothing _ = client.call(ClusterCalls.SHUTDOWN, new ClusterCalls.Shutdown(true));
            running = awaitGuests(POWER_OFF_TIMEOUT);
        }
        String remedy = ". The shutdown remains in effect; repeat the command, or run it with --cancel";
        if (!running.isEmpty() && !force) {
            throw new IOException("cannot shut down the cluster: %s still running after %d s%s or --force"
                    .formatted(
                            String.join(", ", running) + (running.size() == 1 ? " is" : " are"),
                            timeout.toSeconds(),
                            remedy));
        }
        requireNoClients(_ -> true, remedy);
        progress.accept("stopping the volumes");
        return requireStopped(client.call(ClusterCalls.STOP, Call.NOTHING));
    }

    private Stopped requireStopped(Stopped results) throws IOException {
        List<String> failures = new ArrayList<>();
        results.hosts().forEach((host, result) -> {
            if (result.equals(Stopped.OFFLINE)) {
                progress.accept(
                        "warning: %s is offline, so its guests and replicas were left as they are".formatted(host));
            } else if (!result.equals(Stopped.STOPPED)) {
                failures.add(host + ": " + result);
            }
        });
        if (!failures.isEmpty()) {
            throw new IOException("cannot stop every host (%s); run `systemctl stop %s` there"
                    .formatted(String.join("; ", failures), SystemServices.UNIT));
        }
        return results;
    }

    private void requireNoClients(Predicate<VolumeStatus> chosen, String remedy)
            throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(CLIENT_TIMEOUT);
        while (true) {
            Optional<String> used = client.status().volumes().stream()
                    .filter(volume ->
                            (volume.clients() > 0 || volume.holder() != null) && chosen.test(volume) && !force)
                    .map(volume -> volume.holder() == null
                            ? "the volume %s has clients. Disconnect them".formatted(volume.name())
                            : volume.owner().describeRelease(volume.name(), volume.holder()))
                    .findFirst();
            if (used.isEmpty()) {
                return;
            }
            progress.accept(used.get());
            if (!deadline.pause(Waiting.POLL_INTERVAL)) {
                throw new IOException(
                        "cannot shut down the cluster: %s, or pass --force%s".formatted(used.get(), remedy));
            }
        }
    }

    /// Waits until the guests of the online hosts are off, and returns those that are not.
    private List<String> awaitGuests(Duration limit) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(limit);
        while (true) {
            ClusterStatus status = client.status();
            List<String> running = status.guests().stream()
                    .filter(guest ->
                            status.hosts().stream().anyMatch(host -> host.online() && guest.isActiveOn(host.name())))
                    .map(GuestStatus::name)
                    .toList();
            if (running.isEmpty() || deadline.hasPassed()) {
                return running;
            }
            progress.accept("waiting for " + String.join(", ", running));
            Time.sleep(Waiting.POLL_INTERVAL);
        }
    }
}
