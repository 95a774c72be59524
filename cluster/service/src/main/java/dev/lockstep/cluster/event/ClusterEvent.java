package dev.lockstep.cluster.event;

import dev.lockstep.block.text.ControlCharacters;
import dev.lockstep.runtime.Time;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Something that has happened in a cluster.
///
/// @param timeMs when it happened, since the epoch, by the reporter's clock
/// @param kind a word such as `failover`; later releases may add others
/// @param reporter the host that has recorded it
/// @param hosts the hosts that it concerns
/// @param volumes the volumes that it concerns
/// @param guest the guest that it concerns; null if there is none
public record ClusterEvent(
        long timeMs,
        String kind,
        String message,
        String reporter,
        List<String> hosts,
        List<String> volumes,
        @Nullable String guest) {
    /// The kinds that this release records.
    public static final List<String> KINDS = List.of(
            "command",
            "etcd",
            "failover",
            "guest",
            "host",
            "key",
            "rebuild",
            "repair",
            "replica",
            "schedule",
            "switchover");

    private static final int TEXT_CHARS_MAX = 500;

    /// Shortens each text, and makes it one printable line.
    public ClusterEvent {
        kind = printable(kind);
        message = printable(message);
        reporter = printable(reporter);
        hosts = hosts.stream().map(ClusterEvent::printable).distinct().sorted().toList();
        volumes = volumes.stream()
                .map(ClusterEvent::printable)
                .distinct()
                .sorted()
                .toList();
        guest = guest == null ? null : printable(guest);
    }

    /// Creates an event of the present time.
    public static ClusterEvent of(String kind, String message) {
        return new ClusterEvent(Time.now().toEpochMilli(), kind, message, "", List.of(), List.of(), null);
    }

    /// Returns the event with a further host.
    public ClusterEvent onHost(String name) {
        return with(List.of(name), List.of());
    }

    /// Returns the event with a further volume.
    public ClusterEvent onVolume(String name) {
        return with(List.of(), List.of(name));
    }

    public ClusterEvent onGuest(String name) {
        return new ClusterEvent(timeMs, kind, message, reporter, hosts, volumes, name);
    }

    ClusterEvent with(Collection<String> furtherHosts, Collection<String> furtherVolumes) {
        return new ClusterEvent(
                timeMs,
                kind,
                message,
                reporter,
                Stream.concat(hosts.stream(), furtherHosts.stream()).toList(),
                Stream.concat(volumes.stream(), furtherVolumes.stream()).toList(),
                guest);
    }

    ClusterEvent withMessage(String text) {
        return new ClusterEvent(timeMs, kind, text, reporter, hosts, volumes, guest);
    }

    ClusterEvent reportedBy(String host) {
        return new ClusterEvent(timeMs, kind, message, host, hosts, volumes, guest);
    }

    /// Returns the approximate length of its JSON form.
    int chars() {
        return 128
                + message.length()
                + reporter.length()
                + Objects.requireNonNullElse(guest, "").length()
                + Stream.concat(hosts.stream(), volumes.stream())
                        .mapToInt(it -> it.length() + 3)
                        .sum();
    }

    private static String printable(String text) {
        String shown = ControlCharacters.escape(text);
        if (shown.length() > TEXT_CHARS_MAX) {
            int end = TEXT_CHARS_MAX - 3;
            shown = shown.substring(0, Character.isLowSurrogate(shown.charAt(end)) ? end - 1 : end) + "...";
        }
        return shown;
    }
}
