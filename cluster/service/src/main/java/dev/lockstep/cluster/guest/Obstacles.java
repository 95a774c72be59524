package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What keeps a guest from moving, according to its [LocalState], its [HostLimit] and the [Readiness] of each host.
///
/// @param hosts the other hosts that must not take the guest, each with a sentence that gives the reason
/// @param misplaced whether its own host is outside its limit, or a witness
/// @param notes the messages for the guest's status
public record Obstacles(Map<String, String> hosts, boolean misplaced, List<Note> notes) {
    /// The remedies of the notes that end with the instance. Its host removes them only after the stop is recorded.
    private static final Set<Action> INSTANCE_REMEDIES =
            Set.of(Action.NONE, Action.PREPARE_MIGRATION, Action.RESTART_GUEST);

    public static Obstacles of(ClusterView view, Guest guest) {
        Optional<HostLimit> limit = HostLimit.of(view, guest);
        Predicate<String> allowed = host -> prohibition(view, limit, host).isEmpty();
        List<String> others = view.catalog().presentNames(it -> !it.equals(guest.host()));
        Map<String, String> hosts = new TreeMap<>();
        for (String host : others) {
            prohibition(view, limit, host)
                    .map(Note::text)
                    .or(() -> exclusion(view, guest, host))
                    .ifPresent(it -> hosts.put(host, it));
        }
        boolean misplaced = !allowed.test(guest.host());
        List<HostRecord> spare = view.catalog().presentHosts(it -> others.contains(it) && !hosts.containsKey(it));
        boolean covered =
                spare.stream().anyMatch(it -> it.mode() == HostRecord.Mode.ACTIVE && view.isOnline(it.name()));
        List<Note> notes = new ArrayList<>();
        for (String host : view.catalog().presentNames(allowed)) {
            defect(view, guest, host)
                    .map(prepare(guest).onHost(host)::note)
                    .ifPresent(it -> notes.add(covered && hosts.containsKey(host) ? it.asNotice() : it));
        }
        if (misplaced && guest.phase() != Guest.Phase.OFF && !spare.isEmpty()) {
            Note cause = prohibition(view, limit, guest.host()).orElseThrow();
            notes.add(Note.of(
                    "it has yet to leave %s: %s".formatted(guest.host(), cause),
                    Advice.WAIT,
                    cause.advice().getFirst()));
        } else if (spare.size() <= (misplaced ? 1 : 0)) {
            Note alone = limit.filter(_ -> view.catalog().presentNames(allowed).size() <= 1)
                    .map(HostLimit::note)
                    .orElseGet(() -> remedies(guest));
            boolean nowhere = misplaced && spare.isEmpty();
            boolean intended =
                    !nowhere && GuestPolicy.of(view, guest.name()).hosts().size() == 1;
            alone = alone.after(nowhere ? "no host can start it; " : "no other host can start it; ");
            notes.add(intended ? alone.asNotice() : alone);
        }
        LocalState state = LocalState.of(view, guest.name());
        if (state.pinsGuest()) {
            Note reason = pinReason(guest.name(), state, view.isOnline(state.host()));
            others.stream().filter(it -> !it.equals(state.host())).forEach(it -> hosts.put(it, reason.text()));
            notes.addFirst(state.disks().isEmpty() && guest.phase() == Guest.Phase.OFF ? reason.asNotice() : reason);
        }
        addLocalNotes(view, guest, state, notes);
        view.catalog().presentNames(_ -> true).forEach(it -> notes.addAll(keptDefinitions(view, guest, it)));
        return new Obstacles(hosts, misplaced, notes);
    }

    /// Returns why a guest may not run on a host, whatever that host provides.
    private static Optional<Note> prohibition(ClusterView view, Optional<HostLimit> limit, String host) {
        return view.catalog().isWitness(host)
                ? Optional.of(Advice.to(Action.ADD_HOST).note(host + " is a witness, which runs no guests"))
                : limit.filter(it -> !it.hosts().contains(host)).map(HostLimit::note);
    }

    private static List<Note> keptDefinitions(ClusterView view, Guest guest, String host) {
        return Readiness.of(view, host).stream()
                .flatMap(it -> it.kept().stream())
                .filter(file -> file.contains(guest.definition().uuid()))
                .map(file -> Advice.to(Action.REVIEW_DEFINITION)
                        .onGuest(guest.name())
                        .onHost(host)
                        .onItem(file)
                        .note(
                                "it left %s before a change of its definition was replicated. That definition is kept there in %s; repeat the change with `lockstep guest edit` on %s if you need it, and delete the file"
                                        .formatted(host, file, guest.host())))
                .toList();
    }

    private static Advice prepare(Guest guest) {
        return Advice.to(Action.PREPARE_HOST).onGuest(guest.name());
    }

    private static Note remedies(Guest guest) {
        Advice set = Advice.to(Action.SET_GUEST_HOSTS).onGuest(guest.name());
        return Note.of(
                "each needs libvirt and all that the domain uses. Provide that, change the domain with `lockstep guest edit` on %s, or accept a single host with %s"
                        .formatted(guest.host(), set.command()),
                prepare(guest),
                Advice.to(Action.EDIT_DOMAIN).onGuest(guest.name()).onHost(guest.host()),
                set);
    }

    /// Returns why another host must not try to start the guest. If its own host rejects it with the same
    /// error, the dry run may be wrong, and so does not prevent a failover.
    private static Optional<String> exclusion(ClusterView view, Guest guest, String host) {
        if (Readiness.of(view, host).filter(it -> !it.libvirt()).isPresent()) {
            return Optional.of(host + " has no working libvirt");
        }
        boolean doubtful = lack(view, guest, host).isEmpty()
                && rejection(view, guest, host).equals(rejection(view, guest, guest.host()));
        return doubtful ? Optional.empty() : defect(view, guest, host);
    }

    /// Returns what a host has reported against the guest.
    private static Optional<String> defect(ClusterView view, Guest guest, String host) {
        return Stream.concat(lack(view, guest, host).stream(), rejection(view, guest, host).stream())
                .reduce((first, second) -> first + ", and " + second)
                .map(it -> host + " cannot start it, because " + it);
    }

    private static Optional<String> lack(ClusterView view, Guest guest, String host) {
        return Readiness.of(view, host)
                .map(it -> it.lacks().get(guest.name()))
                .map(it -> "it lacks " + String.join(" and ", it));
    }

    private static Optional<String> rejection(ClusterView view, Guest guest, String host) {
        return Readiness.of(view, host)
                .map(it -> it.rejections().get(guest.name()))
                .map(it -> "its libvirt reports: " + it);
    }

    /// Adds what the guest's own host has observed.
    private static void addLocalNotes(ClusterView view, Guest guest, LocalState state, List<Note> notes) {
        Readiness.of(view, guest.host())
                .filter(_ -> view.isOnline(guest.host()) && !view.isRemoved(guest.host()))
                .map(it -> it.errors().get(guest.name()))
                .ifPresent(it -> notes.add(Note.of(
                        "its latest changes are not replicated: " + it,
                        Advice.WAIT,
                        prepare(guest).onHost(guest.host()),
                        Advice.to(Action.EDIT_DOMAIN).onGuest(guest.name()).onHost(guest.host()))));
        if (state.host().equals(guest.host())) {
            for (int i = 0; i < state.notes().size(); i++) {
                Advice advice = Advice.to(state.remedy(i)).onGuest(guest.name()).onHost(state.host());
                if (guest.hasInstance() || !INSTANCE_REMEDIES.contains(state.remedy(i))) {
                    notes.add(advice.note(state.notes().get(i)));
                }
            }
        }
    }

    /// Returns why the guest cannot go to a host; empty if it can.
    ///
    /// @param to null for any of the hosts `up`, which include its own
    public String against(@Nullable String to, Set<String> up) {
        if (to != null) {
            return hosts.getOrDefault(to, "");
        }
        List<String> reasons =
                up.stream().sorted().map(hosts::get).filter(Objects::nonNull).toList();
        return reasons.size() < up.size() - 1 ? "" : String.join("; ", new LinkedHashSet<>(reasons));
    }

    private static Note pinReason(String guest, LocalState state, boolean online) {
        Advice discard = Advice.to(Action.DISCARD_LOCAL).onGuest(guest).withLoss(true);
        if (state.disks().isEmpty()) {
            return discard.note("its memory is saved on %s, and it resumes only there. To give that memory up, run %s"
                    .formatted(state.host(), discard.command()));
        }
        String cause = "it is unprotected, and runs only on %s, because it writes %s outside the cluster. "
                .formatted(state.host(), String.join(", ", state.disks()));
        Advice protect = Advice.to(Action.IMPORT_GUEST).onGuest(guest).onHost(state.host());
        return online
                ? protect.note(cause + "Run %s there".formatted(protect.command()))
                : discard.note(
                        cause + "To give that data up and start it on its volumes alone, run " + discard.command());
    }
}
