package dev.lockstep.cluster.event;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/// The answer to a query for events.
///
/// @param events oldest first
/// @param truncated whether the limit has left out older events
/// @param notes why events may be missing, such as a host that does not respond
public record EventList(List<ClusterEvent> events, boolean truncated, List<String> notes) {
    /// How long after an event the same one of other volumes or hosts joins it.
    private static final long GROUP_MS = 10_000;

    private record Likeness(String kind, String message, String guest) {}

    public EventList {
        events = List.copyOf(events);
        notes = List.copyOf(notes);
    }

    /// Combines lists in the order of time, and keeps the newest events. Events that differ only in their volumes or
    /// hosts become one, so the failover of many volumes takes one line.
    public static EventList combine(Collection<EventList> parts, int limit) {
        List<ClusterEvent> groups = group(parts.stream()
                .flatMap(it -> it.events().stream())
                .sorted(Comparator.comparingLong(ClusterEvent::timeMs))
                .toList());
        return new EventList(
                groups.subList(Math.max(0, groups.size() - limit), groups.size()),
                groups.size() > limit || parts.stream().anyMatch(EventList::truncated),
                parts.stream().flatMap(it -> it.notes().stream()).sorted().toList());
    }

    /// An event joins a group only if that keeps the order of the events of each of its subjects.
    private static List<ClusterEvent> group(List<ClusterEvent> ordered) {
        List<List<ClusterEvent>> groups = new ArrayList<>();
        Map<Likeness, Integer> newestAlike = new HashMap<>();
        Map<String, Integer> newestOfSubject = new HashMap<>();
        for (ClusterEvent event : ordered) {
            Likeness likeness = new Likeness(event.kind(), event.message(), String.valueOf(event.guest()));
            List<String> subjects = event.volumes().isEmpty()
                    ? event.hosts().stream().map(it -> "host " + it).toList()
                    : event.volumes();
            int alike = newestAlike.getOrDefault(likeness, -1);
            boolean joins = alike >= 0
                    && !subjects.isEmpty()
                    && event.timeMs() - groups.get(alike).getFirst().timeMs() <= GROUP_MS
                    && subjects.stream().allMatch(it -> newestOfSubject.getOrDefault(it, -1) < alike);
            if (!joins) {
                groups.add(new ArrayList<>());
            }
            int index = joins ? alike : groups.size() - 1;
            groups.get(index).add(event);
            newestAlike.put(likeness, index);
            subjects.forEach(it -> newestOfSubject.put(it, index));
        }
        return groups.stream()
                .map(group -> group.getFirst()
                        .with(
                                group.stream()
                                        .flatMap(it -> it.hosts().stream())
                                        .toList(),
                                group.stream()
                                        .flatMap(it -> it.volumes().stream())
                                        .toList()))
                .toList();
    }
}
