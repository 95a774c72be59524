package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.EventQuery;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.event.EventList;
import dev.lockstep.cluster.event.ViewEvents;
import dev.lockstep.cluster.guest.GuestEvents;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.control.command.Command;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Records the promotions on this host and the changes of its view, and answers queries for the events of all hosts.
/// Thread-safe.
final class HostEvents {
    private static final Call<EventQuery, EventList> OWN = Call.internal(
            "x-host-events", "Returns the events that this host has recorded.", EventQuery.class, EventList.class);
    private static final int LIMIT_MAX = 10_000;

    private final LocalHost host;

    /// Guards: last, faulty.
    private final Object lock = new Object();

    /// The last current view; null before the first.
    private @Nullable ClusterView last;

    private boolean faulty;

    /// Starts to record.
    HostEvents(LocalHost host) {
        this.host = host;
        host.nodes().onPromotion(this::recordPromotion);
        host.store().onEachChange(this::recordChanges);
        recordChanges();
    }

    private void recordPromotion(String name, Optional<String> predecessor, RoleChange cause) {
        VolumeRecord volume = host.view().catalog().volumes().get(name);
        if (volume != null && volume.origin() == null) {
            host.events()
                    .record(ViewEvents.promotion(host.name(), predecessor, cause)
                            .onVolume(name));
        }
    }

    private void recordChanges() {
        synchronized (lock) {
            ClusterView before = last;
            ClusterView view = host.view();
            if (before != null && faulty == view.isCurrent()) {
                faulty = !view.isCurrent();
                String message = Objects.requireNonNullElse(view.fault(), "etcd is available again");
                host.record(ClusterEvent.of("etcd", message));
            }
            if (view.isCurrent()) {
                last = view;
                if (before != null) {
                    ViewEvents.between(before, view, host.name()).forEach(host.events()::record);
                    GuestEvents.between(before.catalog(), view.catalog(), host.name())
                            .forEach(host.events()::record);
                }
            }
        }
    }

    List<Command<?>> commands() {
        return List.of(ClusterCalls.EVENTS.serve(it -> gather(check(it))), OWN.serve(it -> own(check(it))));
    }

    private static EventQuery check(EventQuery query) {
        if (query.limit() < 1 || query.limit() > LIMIT_MAX) {
            throw new IllegalArgumentException(
                    "cannot list the events: the limit must be between 1 and %d".formatted(LIMIT_MAX));
        }
        String kind = query.kind();
        if (kind != null && !ClusterEvent.KINDS.contains(kind)) {
            throw new IllegalArgumentException("cannot list the events: there is no kind %s; choose one of %s"
                    .formatted(Names.quote(kind), String.join(", ", ClusterEvent.KINDS)));
        }
        return query;
    }

    private EventList gather(EventQuery query) throws InterruptedException {
        ClusterView view = host.view();
        List<HostRecord> others = view.catalog().presentHosts(it -> !it.equals(host.name()));
        Map<String, EventList> replies = host.peers().gather(others, OWN, query);
        List<String> notes = others.stream()
                .map(HostRecord::name)
                .filter(name -> !replies.containsKey(name))
                .map(name -> "%s does not respond, so the events that it has recorded are missing".formatted(name))
                .toList();
        List<EventList> parts = new ArrayList<>(replies.values());
        parts.add(own(query));
        parts.add(new EventList(List.of(), false, notes));
        return EventList.combine(parts, (int) query.limit());
    }

    private EventList own(EventQuery query) throws InterruptedException {
        EventList all = host.events().list(Objects.requireNonNullElse(query.since(), 0L));
        List<ClusterEvent> chosen =
                all.events().stream().filter(it -> matches(query, it)).toList();
        return EventList.combine(List.of(new EventList(chosen, false, all.notes())), (int) query.limit());
    }

    private boolean matches(EventQuery query, ClusterEvent event) {
        String guest = query.guest();
        return event.timeMs() >= Objects.requireNonNullElse(query.since(), Long.MIN_VALUE)
                && event.timeMs() <= Objects.requireNonNullElse(query.until(), Long.MAX_VALUE)
                && (query.kind() == null || event.kind().equals(query.kind()))
                && (query.host() == null || event.hosts().contains(query.host()))
                && (query.volume() == null || event.volumes().contains(query.volume()))
                && (guest == null
                        || guest.equals(event.guest())
                        || event.volumes().stream()
                                .anyMatch(
                                        it -> host.view().catalog().guestOf(it).equals(Optional.of(guest))));
    }
}
