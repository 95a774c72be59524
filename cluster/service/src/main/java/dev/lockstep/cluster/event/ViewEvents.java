package dev.lockstep.cluster.event;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.RoleChange;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;

/// Derives events from the changes of a host's view, without I/O. Each is recorded by one host: that of a volume by its
/// primary, and that of a host by the planner.
public final class ViewEvents {
    private ViewEvents() {}

    /// Returns the events that a host records for the change between two current views.
    public static List<ClusterEvent> between(ClusterView before, ClusterView after, String self) {
        List<ClusterEvent> events = new ArrayList<>();
        if (after.planner().equals(Optional.of(self))) {
            for (String host : after.catalog().presentNames(_ -> true)) {
                addHost(
                        before,
                        after,
                        host,
                        it -> events.add(ClusterEvent.of("host", it).onHost(host)));
            }
        }
        for (VolumeRecord volume : after.catalog().volumes().values()) {
            Optional<Membership> next =
                    after.membership(volume).filter(it -> it.primary().equals(self));
            if (next.isPresent() && volume.origin() == null) {
                before.membership(volume)
                        .filter(it -> it.version() < next.get().version())
                        .ifPresent(last -> addMembers(last, next.get(), it -> events.add(it.onVolume(volume.name()))));
            }
        }
        return events;
    }

    private static void addHost(ClusterView before, ClusterView after, String host, Consumer<String> messages) {
        Presence last = before.online().get(host);
        Presence next = after.online().get(host);
        if (next == null) {
            if (last != null) {
                messages.accept(host + " is offline or cut off from etcd");
            }
            return;
        }
        if (last == null) {
            messages.accept(host + " is online");
        }
        boolean hadFault = last != null && last.poolFault() != null;
        if (hadFault != (next.poolFault() != null)) {
            messages.accept(hadFault ? "the pool of %s works again".formatted(host) : host + ": " + next.poolFault());
        }
        if (last != null && Math.max(last.drives().size(), next.drives().size()) > 1) {
            addDrives(host, last, next, messages);
        }
        Set<String> known = last == null ? Set.of() : last.links().unreachable();
        Set<String> unreachable = next.links().unreachable();
        unreachable.stream()
                .filter(it -> !known.contains(it))
                .forEach(it -> messages.accept("%s has no link to %s".formatted(host, it)));
        known.stream()
                .filter(it -> !unreachable.contains(it) && after.isOnline(it))
                .forEach(it -> messages.accept("%s reaches %s again".formatted(host, it)));
    }

    private static void addDrives(String host, Presence last, Presence next, Consumer<String> messages) {
        last.drives().forEach((id, before) -> {
            DriveReport after = next.drives().get(id);
            if (after != null && after.state() != before.state()) {
                messages.accept("the drive %s of %s changed from %s to %s"
                        .formatted(before.path(), host, before.state(), after.state()));
            }
        });
    }

    private static void addMembers(Membership last, Membership next, Consumer<ClusterEvent> events) {
        for (Member member : next.members()) {
            String host = member.name();
            boolean isAdded = last.member(host).isEmpty();
            if (isAdded) {
                events.accept(about(host, "rebuild", "copying a new replica to %s"));
            }
            boolean wasInSync = last.inSync().contains(host);
            if (next.inSync().contains(host) && !wasInSync) {
                events.accept(
                        isAdded || last.newcomers().contains(host)
                                ? about(host, "rebuild", "the new replica on %s is in sync")
                                : about(host, "replica", "the replica on %s is in sync again"));
            } else if (!next.inSync().contains(host) && wasInSync) {
                events.accept(about(host, "replica", "the replica on %s is out of sync"));
            }
        }
        last.members().stream()
                .filter(it -> next.member(it.name()).isEmpty())
                .forEach(it -> events.accept(about(it.name(), "replica", "the replica on %s was removed")));
    }

    private static ClusterEvent about(String host, String kind, String pattern) {
        return ClusterEvent.of(kind, pattern.replace("%s", host)).onHost(host);
    }

    /// Returns the event of a host that has become the primary of a volume.
    ///
    /// @param predecessor the previous primary; empty if that was the same host
    public static ClusterEvent promotion(String self, Optional<String> predecessor, RoleChange cause) {
        if (predecessor.isEmpty()) {
            return about(self, "replica", "%s is the primary again");
        }
        String from = predecessor.get();
        String reason = switch (cause) {
            case START, SWITCHOVER -> "";
            case STOP -> ", because %s was stopped".formatted(from);
            case HANDOVER -> ", because %s had stopped serving".formatted(from);
            case OPERATOR -> ", ordered by the cluster or an operator";
            case FAILOVER -> ", because %s did not respond".formatted(from);
        };
        return ClusterEvent.of(
                        cause.isPlanned() ? "switchover" : "failover",
                        "the primary moved from %s to %s%s".formatted(from, self, reason))
                .onHost(from)
                .onHost(self);
    }
}
