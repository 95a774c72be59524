package dev.lockstep.repagent.history;

import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;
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
        return list(_ -> true);
    }

    private List<String> list(Predicate<JsonNode> filter) throws IOException {
        return site.execute("hub-points", machine.name)
                .valueStream()
                .filter(filter)
                .map(point -> point.path(point.path("name").asString().isEmpty() ? "exactTime" : "name")
                        .asString())
                .toList();
    }

    /// Reads the new points and some of the others, and checks that none has gone without a cause.
    void check(boolean readsAll) throws IOException {
        List<String> listed = list();
        Invariant.KEPT.require(!listed.isEmpty(), machine.name + " has no recovery point left");
        seen.keySet().removeIf(point -> thinnable.contains(point) && !listed.contains(point));
        List<String> gone =
                seen.keySet().stream().filter(point -> !listed.contains(point)).toList();
        if (!gone.isEmpty()) {
            checkDeletion(gone, listed);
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

    private void checkDeletion(List<String> gone, List<String> listed) throws IOException {
        String loss = "%s has lost the points %s".formatted(machine.name, gone);
        Invariant.KEPT.require(isShortOfSpace, loss + ", and has caused no shortage");
        // A kept point and the next one outlast newer ones.
        List<String> kept = list(point -> point.path("kept").asBoolean()).stream()
                .flatMap(point ->
                        listed.stream().dropWhile(it -> !it.equals(point)).limit(2))
                .toList();
        Invariant.KEPT.require(
                seen.keySet().stream()
                        .filter(point -> !kept.contains(point))
                        .limit(gone.size())
                        .noneMatch(listed::contains),
                loss + ", but has older ones");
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
        if ((isShortOfSpace || thinnable.contains(point)) && !list().contains(point)) {
            return null;
        }
        String subject = machine.name + "@" + point;
        Seen first = seen.computeIfAbsent(
                point,
                _ -> new Seen(machine.find(found, subject), found.volumes().keySet()));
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
