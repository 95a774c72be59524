package dev.lockstep.cluster.guest.agent;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.Readiness;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;

/// The changes that were made through libvirt and are not stored yet. libvirt cannot wait for the cluster, so the
/// status does.
///
/// @param asked the hosts that should have reported
/// @param reports by host
record PendingChanges(Set<String> asked, Map<String, Report> reports) {
    static final PendingChanges NONE = new PendingChanges(Set.of(), Map.of());

    /// How long a host waits for its changes before it reports them.
    static final Duration WAIT = Duration.ofSeconds(3);

    static final Call<Nothing, Report> AWAIT = Call.internal(
                    "x-host-guest-await-changes",
                    "Waits briefly until this host has stored the changes of its guests.",
                    Nothing.class,
                    Report.class)
            .within(WAIT.multipliedBy(2));

    /// @param version that of a catalog that has the stored changes
    /// @param unstored the guests that have others
    record Report(long version, List<String> unstored) {}

    /// Asks those of the responding hosts that have guests.
    static PendingChanges await(Peers peers, ClusterView view, List<Guest> guests, Set<String> responding) {
        Set<String> asked = guests.stream()
                .map(Guest::host)
                .filter(it -> view.isCurrent() && view.isOnline(it) && responding.contains(it))
                .collect(Collectors.toSet());
        return new PendingChanges(
                asked, peers.gather(view.catalog().presentHosts(asked::contains), AWAIT, Call.NOTHING));
    }

    boolean isNewerThan(ClusterView view) {
        return reports.values().stream()
                .anyMatch(it -> it.version() > view.catalog().version());
    }

    List<Note> notes(ClusterView view, Guest guest) {
        String host = guest.host();
        Report report = reports.get(host);
        boolean pending =
                report == null ? asked.contains(host) : report.unstored().contains(guest.name());
        boolean hasCause = Readiness.of(view, host)
                .filter(it -> it.errors().containsKey(guest.name()))
                .isPresent();
        return pending && !hasCause
                ? List.of(Note.of(
                        "%s has not yet confirmed that its latest changes are replicated; if this lasts, check libvirt and lockstep-guest.socket there"
                                .formatted(host),
                        Advice.WAIT,
                        Advice.to(Action.PREPARE_HOST).onGuest(guest.name()).onHost(host)))
                : List.of();
    }
}
