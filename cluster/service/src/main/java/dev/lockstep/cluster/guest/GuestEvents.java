package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/// Derives the events of guests from the changes of their records, without I/O. The guest's host records them.
public final class GuestEvents {
    private GuestEvents() {}

    /// Returns the events that a host records for a change of the catalog.
    public static List<ClusterEvent> between(Catalog before, Catalog after, String self) {
        List<ClusterEvent> events = new ArrayList<>();
        after.entries(GuestCatalog.GUESTS).forEach((key, text) -> {
            if (!before.get(key).equals(Optional.of(text))) {
                read(after, key)
                        .filter(next -> next.host().equals(self))
                        .ifPresent(next -> read(before, key).ifPresent(last -> events.addAll(between(last, next))));
            }
        });
        return events;
    }

    private static Optional<Guest> read(Catalog catalog, String key) {
        return catalog.record(key, GuestCatalog.Entry.class).map(GuestCatalog.Entry::guest);
    }

    private static List<ClusterEvent> between(Guest last, Guest next) {
        List<String> messages = new ArrayList<>();
        if (!next.error().isEmpty() && !next.error().equals(last.error())) {
            messages.add(next.error());
        }
        change(last, next).ifPresent(messages::add);
        return messages.stream()
                .map(it -> ClusterEvent.of("guest", it)
                        .onGuest(next.name())
                        .onHost(last.host())
                        .onHost(next.host()))
                .toList();
    }

    private static Optional<String> change(Guest last, Guest next) {
        String host = next.host();
        if (last.hasInstance() && next.phase() == Phase.STARTING) {
            return Optional.of(
                    next.restartCause().isEmpty()
                            ? "stopped on " + last.host()
                            : "restarting on %s, because %s".formatted(host, next.restartCause()));
        }
        if (!last.hasInstance() && next.hasInstance()) {
            return Optional.of("started on " + host);
        }
        if (last.hasInstance() && next.phase() == Phase.OFF) {
            return Optional.of("stopped on " + host);
        }
        if (next.hasInstance() && !last.host().equals(host)) {
            return Optional.of("migrated from %s to %s".formatted(last.host(), host));
        }
        if (last.condition() == next.condition()) {
            return Optional.empty();
        }
        return Optional.ofNullable(GuestStatus.pauseReason(next))
                .map(reason -> "paused on %s (%s)".formatted(host, reason))
                .or(() -> Optional.of("running again on " + host)
                        .filter(_ -> next.hasInstance() && next.condition() == Condition.NORMAL));
    }
}
