package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The status of a guest.
///
/// @param state `running`, `migrating`, `stopping`, `stopped`, `fencing` (it waits for its volumes),
///     `starting`, `lost` (its host is offline) or `removing`
/// @param requested `running` or `stopped`
/// @param destination the host that it is migrating to; null if there is none
/// @param notes what needs attention, one message each
/// @hidden
public record GuestStatus(
        String name,
        String state,
        String requested,
        String host,
        @Nullable String destination,
        List<String> volumes,
        int restartAfterSeconds,
        List<String> notes) {
    static GuestStatus of(Guest guest, ClusterView view) {
        List<String> volumes = guest.definition().volumes().stream().sorted().toList();
        String state = state(guest, view);
        List<String> notes = new ArrayList<>();
        if (state.equals("lost")) {
            notes.add("its host %s is offline".formatted(guest.host()));
        } else if (state.equals("fencing") || state.equals("removing")) {
            volumes.stream()
                    .filter(volume -> !guest.fenced().contains(volume))
                    .forEach(volume -> notes.add("it waits for the primary of the volume " + volume));
        }
        if (guest.phase() == Phase.STARTING
                && GuestCatalog.hosts(view, "").drained().contains(guest.host())) {
            notes.add("it waits for a host with libvirt, because %s is drained".formatted(guest.host()));
        }
        if (!guest.error().isEmpty()) {
            notes.add(guest.error());
        }
        for (String host : deposedOffline(guest, view)) {
            notes.add("an old instance may still run on %s, where it cannot write".formatted(host));
        }
        return new GuestStatus(
                guest.name(),
                state,
                guest.request() == Request.RUNNING ? "running" : "stopped",
                guest.host(),
                guest.phase() == Phase.MIGRATING ? guest.destination() : null,
                volumes,
                guest.definition().restartAfterSeconds(),
                notes);
    }

    private static String state(Guest guest, ClusterView view) {
        if (guest.request() == Request.REMOVED) {
            return "removing";
        }
        if (guest.phase() != Phase.OFF && view.isCurrent() && !view.online().containsKey(guest.host())) {
            return "lost";
        }
        return switch (guest.phase()) {
            case OFF -> "stopped";
            case STARTING ->
                guest.request() != Request.RUNNING ? "stopping" : guest.isFenced() ? "starting" : "fencing";
            case RUNNING -> guest.request() == Request.RUNNING ? "running" : "stopping";
            case MIGRATING, RESUMING -> "migrating";
        };
    }

    /// Returns the deposed hosts that still belong to the cluster.
    static List<String> deposed(Guest guest, ClusterView view) {
        Set<String> members = GuestCatalog.names(view, host -> host.mode() != HostRecord.Mode.REMOVED);
        return guest.deposed().stream().filter(members::contains).sorted().toList();
    }

    private static List<String> deposedOffline(Guest guest, ClusterView view) {
        return deposed(guest, view).stream()
                .filter(host -> !view.online().containsKey(host))
                .toList();
    }

    /// Whether the guest runs on a host, or is about to, so that a drain of that host is not complete.
    public boolean isActiveOn(String name) {
        return (host.equals(name) || name.equals(destination)) && !state.equals("stopped") && !state.equals("removing");
    }
}
