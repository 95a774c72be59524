package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.Timing;
import java.util.Collection;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;

/// The rule that a blank disk overwrites no data without `--force`, and the facts that a new node reports for it.
///
/// @hidden
public final class BlankDisks {
    private BlankDisks() {}

    /// Returns why this node's disks may not be copied over those of another node.
    public static Optional<String> obstacle(NodeState node, PeerState peer, Message.Known known) {
        Optional<Set<String>> theirs = blankOn(known).filter(_ -> !known.allowOverwrite());
        return node.blankDisks.stream()
                .flatMap(Set::stream)
                .sorted()
                .filter(disk -> theirs.filter(it -> !it.contains(disk)).isPresent())
                .findFirst()
                .map(disk -> ("this node's disk%s is blank, and would overwrite the data on %s; make the node with the"
                                + " right data the primary instead, or pass --force to erase the data")
                        .formatted(disk.isEmpty() ? "" : " " + disk, title(peer)));
    }

    /// Returns the blank disks of another node; empty if that is unknown. A complete copy of a volume counts as data.
    private static Optional<Set<String>> blankOn(Message.Known known) {
        return known.details()
                .flatMap(Message.Details::blankDisks)
                .or(() -> known.record()
                        .filter(it -> it.standing() != Standing.INCONSISTENT)
                        .map(_ -> Set.of()));
    }

    /// Returns the start of a new node's advice: which nodes answer, and which of them have data.
    public static String describe(NodeState node, Collection<? extends PeerState> peers) {
        return node.blankDisks
                .map(own -> peers.stream()
                        .map(peer -> "%s %s; ".formatted(title(peer), describe(peer, node.tickedNanos)))
                        .collect(Collectors.joining("", "this node %s; ".formatted(content(own)), "")))
                .orElse("");
    }

    private static String describe(PeerState peer, long nanos) {
        return peer.answer
                .filter(it -> nanos - it.nanos() < Timing.REJOIN_NANOS)
                .map(it -> it.known()
                        .map(known -> "answers"
                                + blankOn(known)
                                        .map(blank -> " and " + content(blank))
                                        .orElse(""))
                        .orElse("answers and is a primary"))
                .orElse("does not answer");
    }

    private static String content(Set<String> blank) {
        if (blank.isEmpty()) {
            return "has data";
        }
        return blank.contains("") ? "is blank" : "has no data on " + String.join(", ", new TreeSet<>(blank));
    }

    private static String title(PeerState peer) {
        return peer.name.isEmpty() ? "the peer" : peer.name;
    }
}
