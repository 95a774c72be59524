package dev.lockstep.repagent.history;

import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Compares the recovery points that the hub lists for a machine with its model.
final class PointAudit {
    /// What a point has held when it was first read.
    record Seen(int state, Set<String> volumes) {}

    /// The points that have been read, by their name or else their time, oldest first.
    final Map<String, Seen> seen = new LinkedHashMap<>();

    /// The blocks that a fault of the hub's drive has hit.
    final Set<String> damagedBlocks = new HashSet<>();

    /// Whether this machine may have had to give up points for space.
    boolean isShortOfSpace;

    /// Whether the hub has restarted since the last check, which ends its reports of deletions.
    boolean hasHubRestarted;

    /// The unnamed points that are old enough to be thinned out.
    final Set<String> thinnable = new HashSet<>();

    private final HubSite site;
    private final Machine machine;

    PointAudit(HubSite site, Machine machine) {
        this.site = site;
        this.machine = machine;
    }

    List<String> list() throws IOException {
        return points().stream().map(PointAudit::name).toList();
    }

    private List<JsonNode> points() throws IOException {
        return site.execute("hub-points", machine.name).valueStream().toList();
    }

    private static String name(JsonNode point) {
        return point.path(point.path("name").asString().isEmpty() ? "exactTime" : "name")
                .asString();
    }

    /// Reads the new points and some of the others, and checks that none has gone without a cause.
    void check(boolean readsAll) throws IOException {
        List<JsonNode> points = points();
        List<String> listed = points.stream().map(PointAudit::name).toList();
        Invariant.KEPT.require(!listed.isEmpty(), machine.name + " has no recovery point left");
        seen.keySet().removeIf(point -> thinnable.contains(point) && !listed.contains(point));
        List<String> gone =
                seen.keySet().stream().filter(point -> !listed.contains(point)).toList();
        if (!gone.isEmpty()) {
            checkDeletion(gone, listed, findExempt(points));
        }
        String sample = machine.pick(listed);
        for (String point : listed) {
            if (readsAll || point.equals(sample) || !seen.containsKey(point)) {
                read(point);
            }
        }
        hasHubRestarted = false;
        // Each of the two machines is entitled to half of the limit. Only a flood adds a quarter in one move.
        isShortOfSpace |= site.status(machine.name).path("journalBytes").asLong() > site.spaceBytes / 4;
    }

    /// Checks that the points of a damaged journal return no wrong data.
    void checkReadableBlocks() throws IOException {
        for (String point : list()) {
            Contents found = Contents.read(site, machine, "@" + point);
            Seen first = seen.get(point);
            if (!found.volumes().isEmpty()) {
                int state = first == null ? machine.find(found, point) : first.state;
                Invariant.POINT.require(
                        found.isPartOf(machine.state(state)), point + " has wrong data beside the damage");
            }
        }
    }

    /// Returns the points that may outlast newer ones, each with the next point:
    ///
    /// - a kept point, and the last point of a removed volume;
    /// - after one of those, a point whose journal file is damaged. Later points are deleted there by merging their
    ///   files, and a damaged file cannot be merged.
    private Set<String> findExempt(List<JsonNode> points) throws IOException {
        String damage = site.execute("hub-verify-status", machine.name).toString();
        Set<String> exempt = new HashSet<>();
        for (int i = 0; i + 1 < points.size(); i++) {
            JsonNode point = points.get(i);
            JsonNode next = points.get(i + 1);
            boolean isKept = point.path("kept").asBoolean();
            boolean precedesRemoval = !volumes(next).containsAll(volumes(point));
            String second = point.path("exactTime").asString().replaceFirst("\\.\\d+", "");
            boolean isDamaged = damage.contains("up to " + second + " may have unreadable blocks");
            if (isKept || precedesRemoval || (isDamaged && !exempt.isEmpty())) {
                exempt.add(name(point));
                exempt.add(name(next));
            }
        }
        return exempt;
    }

    private static List<String> volumes(JsonNode point) {
        return point.path("volumes").valueStream().map(JsonNode::asString).toList();
    }

    private void checkDeletion(List<String> gone, List<String> listed, Set<String> exempt) throws IOException {
        String loss = "%s has lost the points %s".formatted(machine.name, gone);
        Invariant.KEPT.require(isShortOfSpace, loss + ", and has caused no shortage");
        Invariant.KEPT.require(
                seen.keySet().stream()
                        .filter(point -> !exempt.contains(point))
                        .limit(gone.size())
                        .noneMatch(listed::contains),
                loss + ", but has older ones among " + listed);
        Invariant.KEPT.require(
                hasHubRestarted
                        || site.within(
                                Duration.ofMinutes(1),
                                () -> site.status(machine.name)
                                        .path("error")
                                        .asString()
                                        .contains("deleted")),
                loss + " without a report");
        gone.forEach(seen::remove);
    }

    /// Reads and checks a point, and returns null if it has been deleted meanwhile.
    @Nullable
    Contents read(String point) throws IOException {
        Contents found = Contents.read(site, machine, "@" + point);
        List<String> listed = list();
        if ((isShortOfSpace || thinnable.contains(point)) && !listed.contains(point)) {
            return null;
        }
        String subject = machine.name + "@" + point;
        boolean isNew = !seen.containsKey(point);
        Seen first = seen.computeIfAbsent(
                point,
                _ -> new Seen(machine.find(found, subject), found.volumes().keySet()));
        // Points are read in any order, and `seen` must have them oldest first.
        if (isNew) {
            listed.stream()
                    .dropWhile(it -> !it.equals(point))
                    .filter(seen::containsKey)
                    .forEach(it -> seen.put(it, seen.remove(it)));
        }
        Invariant.POINT.require(
                found.isPartOf(machine.state(first.state))
                        && first.volumes.equals(found.volumes().keySet()),
                "%s has changed in %s, and has the volumes %s of %s"
                        .formatted(
                                subject,
                                found.differences(machine.state(first.state))
                                        .limit(8)
                                        .toList(),
                                found.volumes().keySet(),
                                first.volumes));
        Invariant.POINT.require(
                damagedBlocks.containsAll(found.unreadable()), subject + " cannot be read in " + found.unreadable());
        return found;
    }
}
