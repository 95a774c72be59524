package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.host.ShutdownRecord;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// All guests of one view with their policies, and what follows from them for each guest. Immutable.
public final class GuestRoster {
    private final ClusterView view;
    private final Map<String, Guest> guests = new HashMap<>();
    private final Map<String, GuestPolicy> policies = new HashMap<>();
    private final Optional<ShutdownRecord> shutdown;

    /// Filled on demand.
    private final Map<String, Obstacles> obstacles = new ConcurrentHashMap<>();

    /// The guests that have a start order, should run and have not failed to start, in that order.
    private final List<Guest> ordered;

    /// The highest rank of a guest that runs on an online host.
    private final int lastRunning;

    GuestRoster(ClusterView view, List<Guest> all) {
        this.view = view;
        for (Guest guest : all) {
            if (guest.request() != Request.REMOVED) {
                guests.put(guest.name(), guest);
                policies.put(guest.name(), GuestPolicy.of(view, guest.name()));
            }
        }
        shutdown = ShutdownRecord.of(view.catalog());
        ordered = guests.values().stream()
                .filter(it -> policy(it.name()).startOrder() != 0 && it.request() == Request.RUNNING)
                .filter(it -> it.phase() != Phase.STARTING || it.error().isEmpty())
                .filter(it -> it.condition() != Condition.SERVICE_STOPPED)
                .sorted(Comparator.comparingInt(this::rank).thenComparing(Guest::name))
                .toList();
        lastRunning = guests.values().stream()
                .filter(this::isRunning)
                .mapToInt(this::rank)
                .max()
                .orElse(0);
    }

    public ClusterView view() {
        return view;
    }

    public boolean contains(String name) {
        return guests.containsKey(name);
    }

    /// Returns a guest's policy, without the rivals that have been removed since.
    public GuestPolicy policy(String name) {
        GuestPolicy stored = policies.getOrDefault(name, GuestPolicy.DEFAULT);
        return stored.apartFrom().isEmpty()
                ? stored
                : stored.withApartFrom(stored.apartFrom().stream()
                        .filter(other -> policies.getOrDefault(other, GuestPolicy.DEFAULT)
                                .apartFrom()
                                .contains(name))
                        .toList());
    }

    private int rank(Guest guest) {
        return policies.getOrDefault(guest.name(), GuestPolicy.DEFAULT).rank();
    }

    /// Whether the record shows an instance on an online host.
    public boolean isRunning(Guest guest) {
        return guest.hasInstance() && view.isOnline(guest.host());
    }

    /// Returns the guests that must run before this one starts, the first one first.
    List<Guest> predecessors(Guest guest) {
        return ordered.stream().takeWhile(it -> rank(it) < rank(guest)).toList();
    }

    /// Returns the guests that this one is to be kept apart from, unless they are off.
    private List<Guest> rivals(Guest guest) {
        return policy(guest.name()).apartFrom().stream()
                .flatMap(name -> Stream.ofNullable(guests.get(name)))
                .filter(it -> it.phase() != Phase.OFF)
                .toList();
    }

    /// Returns the rivals of a guest that are on a host, or on their way to it.
    public List<String> rivalsOn(Guest guest, String host) {
        return rivals(guest).stream()
                .filter(it -> it.writers().contains(host))
                .map(Guest::name)
                .toList();
    }

    public GuestContext context(Guest guest, Storage storage, boolean hostAnswers) {
        List<Guest> rivals = rivals(guest);
        return new GuestContext(
                storage,
                shutdown.map(it -> it.force()
                                ? Shutdown.POWER_OFF
                                : rank(guest) < lastRunning ? Shutdown.WAIT : Shutdown.SHUT_DOWN)
                        .orElse(Shutdown.NONE),
                hostAnswers,
                excluded(guest),
                rivals.stream().flatMap(it -> it.writers().stream()).collect(Collectors.toSet()),
                rivals.stream()
                        .anyMatch(it -> it.phase() == Phase.RUNNING
                                && it.host().equals(guest.host())
                                && it.destination().isEmpty()
                                && (it.name().compareTo(guest.name()) < 0 || !canMove(it))),
                missingReplicas(guest));
    }

    private Set<String> excluded(Guest guest) {
        Set<String> excluded = new HashSet<>(obstacles(guest).hosts().keySet());
        if (obstacles(guest).misplaced()) {
            excluded.add(guest.host());
        }
        return excluded;
    }

    private boolean canMove(Guest guest) {
        return obstacles(guest).against(null, view.online().keySet()).isEmpty();
    }

    private Obstacles obstacles(Guest guest) {
        return obstacles.computeIfAbsent(guest.name(), _ -> Obstacles.of(view, guest));
    }

    private Map<String, Integer> missingReplicas(Guest guest) {
        Map<String, Integer> missing = new HashMap<>();
        for (String name : guest.definition().volumes()) {
            VolumeRecord volume = view.catalog().volumes().get(name);
            if (volume != null) {
                Set<String> inSync =
                        view.membership(volume).map(it -> it.inSync()).orElse(Set.of());
                view.online().keySet().stream()
                        .filter(host -> !(host.equals(guest.host()) ? volume.hosts() : inSync).contains(host))
                        .forEach(host -> missing.merge(host, 1, Integer::sum));
            }
        }
        return missing;
    }

    /// Returns a guest's status, with its policy and with what the policy causes.
    public GuestStatus status(Guest guest) {
        return status(guest, List.of());
    }

    public GuestStatus status(Guest guest, List<Note> further) {
        List<Note> notes = new ArrayList<>(obstacles(guest).notes());
        if (guest.phase() == Phase.STARTING && guest.request() == Request.RUNNING && shutdown.isEmpty()) {
            predecessors(guest).stream()
                    .filter(it -> !isRunning(it))
                    .findFirst()
                    .ifPresent(it -> notes.add(
                            Advice.WAIT.note("it waits for the guest %s, which starts first".formatted(it.name()))));
        }
        guest.definition().mediaVolumes().stream()
                .filter(it -> !view.catalog().volumes().containsKey(it))
                .forEach(it -> notes.add(Advice.to(Action.EDIT_DOMAIN)
                        .onGuest(guest.name())
                        .onHost(guest.host())
                        .note(
                                "it cannot start, because a drive has the volume %s, which does not exist; eject it with `virsh change-media`"
                                        .formatted(Names.quote(it)))));
        for (Guest rival : rivals(guest)) {
            if (isRunning(guest) && isRunning(rival) && rival.host().equals(guest.host())) {
                notes.add(Note.of(
                        "it shares %s with the guest %s, against --apart-from, until another host can take one of them"
                                .formatted(guest.host(), rival.name()),
                        Advice.WAIT,
                        Advice.to(Action.ADD_HOST)));
            }
        }
        notes.addAll(further);
        return GuestStatus.of(guest, view, policy(guest.name()), notes);
    }
}
