package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.guest.Evacuation;
import dev.lockstep.cluster.guest.Evacuation.Stuck;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/// Follows the guests of a drained host until each has left, or cannot leave. One thread uses it.
final class GuestDrain {
    /// Outlasts the interval at which the hosts report which guests they can start.
    private static final Duration NO_HOST_TIMEOUT = Duration.ofSeconds(20);

    /// Long enough for a host that is the last resort.
    private static final Duration ACCEPT_TIMEOUT = Duration.ofSeconds(90);

    private static final Duration STOP_OR_START_TIMEOUT = Duration.ofMinutes(5);
    private static final Duration MIGRATION_TIMEOUT = Duration.ofHours(1);

    private record Stage(String guest, State state, boolean lacksHost) {}

    private final ClusterClient client;
    private final String host;
    private final boolean restarts;
    private final Consumer<String> progress;

    /// The total time in each stage, which also limits a guest that alternates between two.
    private final Map<Stage, Duration> spent = new HashMap<>();

    /// The cluster keeps retrying these guests, but the command no longer waits for them.
    private final Map<String, Stuck> abandoned = new HashMap<>();

    private final Set<String> restarted = new HashSet<>();
    private long lastPollNanos = Time.nanos();

    /// @param restarts whether a guest that cannot migrate is shut down, and started on another host
    GuestDrain(ClusterClient client, String host, boolean restarts, Consumer<String> progress) {
        this.client = client;
        this.host = host;
        this.restarts = restarts;
        this.progress = progress;
    }

    /// Returns what remains to be done; empty if all guests have left.
    ///
    /// @param replicas whether the drain moves the replicas too
    /// @throws IOException if only guests remain that cannot leave
    String remaining(List<GuestStatus> guests, boolean replicas) throws IOException, InterruptedException {
        Duration elapsed = Time.since(lastPollNanos);
        lastPollNanos = Time.nanos();
        List<GuestStatus> open = guests.stream().filter(this::isPending).toList();
        List<Stuck> reported =
                open.isEmpty() ? List.of() : List.of(client.call(Evacuation.STUCK, new Evacuation.Source(host)));
        List<Stuck> failures = new ArrayList<>();
        List<String> waits = new ArrayList<>();
        for (GuestStatus guest : open) {
            Stuck stuck = abandoned.containsKey(guest.name())
                    ? abandoned.get(guest.name())
                    : examine(guest, reported, elapsed).orElse(null);
            if (stuck == null) {
                waits.add("waiting for the guest %s, which is %s on %s"
                        .formatted(guest.name(), guest.state(), guest.host()));
            } else if (restarts && stuck.restartable()) {
                restart(stuck);
                waits.add("waiting for the guest %s to shut down".formatted(guest.name()));
            } else {
                abandoned.put(guest.name(), stuck);
                failures.add(stuck);
            }
        }
        if (waits.isEmpty() && !failures.isEmpty()) {
            throw failure(failures, replicas);
        }
        return waits.isEmpty() ? "" : waits.getFirst();
    }

    private boolean isPending(GuestStatus guest) {
        return guest.isActiveOn(host)
                || (restarted.contains(guest.name())
                        && (guest.state() == State.STARTING || guest.state() == State.FENCING));
    }

    private Optional<Stuck> examine(GuestStatus guest, List<Stuck> reported, Duration elapsed) {
        Optional<Stuck> known =
                reported.stream().filter(it -> it.guest().equals(guest.name())).findFirst();
        if (known.filter(Stuck::restartable).isPresent() && !guest.isLost()) {
            return known;
        }
        Optional<Stuck> noHost = known.filter(it -> !it.restartable());
        Duration time =
                spent.merge(new Stage(guest.name(), guest.state(), noHost.isPresent()), elapsed, Duration::plus);
        Duration limit = noHost.isPresent() ? NO_HOST_TIMEOUT : timeout(guest);
        if (time.compareTo(limit) < 0) {
            return Optional.empty();
        }
        String notes = guest.notes().isEmpty()
                ? "check libvirt and the service's log on each host"
                : guest.notes().stream().map(Note::text).collect(Collectors.joining("; "));
        String cause =
                "it is still %s on %s after %d s; %s".formatted(guest.state(), guest.host(), limit.toSeconds(), notes);
        // No host has accepted the guest, so none might start it either.
        return noHost.or(() -> Optional.of(new Stuck(guest.name(), cause, false)));
    }

    private static Duration timeout(GuestStatus guest) {
        return switch (guest.state()) {
            case MIGRATING -> MIGRATION_TIMEOUT;
            case STOPPING, STARTING -> STOP_OR_START_TIMEOUT;
            case LOST -> ACCEPT_TIMEOUT.plusSeconds(guest.restartAfterSeconds());
            default -> ACCEPT_TIMEOUT;
        };
    }

    private void restart(Stuck stuck) throws IOException, InterruptedException {
        Nothing _ = client.call(Evacuation.RELOCATE, new Evacuation.Relocate(stuck.guest()));
        if (restarted.add(stuck.guest())) {
            progress.accept("restarting the guest %s on another host: %s".formatted(stuck.guest(), stuck.cause()));
        }
    }

    private IOException failure(List<Stuck> guests, boolean replicas) {
        String causes = guests.stream()
                .map(it -> "The guest %s: %s. ".formatted(it.guest(), it.cause()))
                .collect(Collectors.joining());
        String alternative = guests.stream().anyMatch(Stuck::restartable)
                ? "restart the guests that cannot migrate on another host with `lockstep cluster drain %s%s --restart-guests`"
                        .formatted(host, replicas ? " --replicas" : "")
                : "run `lockstep guest stop`";
        return new IOException(("cannot move all guests off %1$s. %2$sRemove the cause and repeat the command, or %3$s."
                        + " The host stays drained until you run `lockstep cluster resume %1$s`")
                .formatted(host, causes, alternative));
    }
}
