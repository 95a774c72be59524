package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import java.util.Collection;
import java.util.Optional;
import java.util.stream.Collectors;

/// Decides whether a resync may fill a peer's disks without `--force`.
///
/// The records of two nodes decide that only if both describe their disks. If a disk on either side is unproven (see
/// [DiskContent]), the target must have no data that the source lacks: it is blank, or a copy.
public final class FillRule {
    /// How an operator gives up the data on a secondary's disk.
    public static final String RESYNC_REMEDY = "run `lockstep colo resync --force` on the primary";

    /// The remedy of a command that starts or promotes a primary.
    public static final String OPTION_REMEDY = "pass --force";

    private FillRule() {}

    /// Returns why this node's disks may not be copied over those of a peer.
    public static Optional<String> obstacle(NodeState node, PeerState peer, Message.Known known, String remedy) {
        if (node.content.mayFill(known)) {
            return Optional.empty();
        }
        String disk = "the disk of " + title(peer);
        return Optional.of(
                switch (known.content()) {
                    case CHECKING ->
                        "%s is still being read to check that it is blank; wait for that, or %s to overwrite it unchecked"
                                .formatted(disk, remedy);
                    case COMPARING ->
                        "%s has data, and is still being compared with this node's; try again later, or %s to overwrite it unchecked"
                                .formatted(disk, remedy);
                    case OWN, BLANK, DATA, EXPENDABLE ->
                        ("%s has data that this node's disk lacks%s, so it is not overwritten; check that both nodes have"
                                        + " the intended disks and roles, or %s to erase that data. An added disk must be blank on"
                                        + " the peer, or a copy of this node's")
                                .formatted(disk, node.content.looksBlank() ? " (this one is blank)" : "", remedy);
                });
    }

    /// Returns why a new node is not promoted. A peer that is still checking protects its disk until that has ended.
    public static Optional<String> promotionObstacle(NodeState node, PeerState peer, Message.Known known) {
        return known.content().looksBlank() ? Optional.empty() : obstacle(node, peer, known, OPTION_REMEDY);
    }

    /// Returns why a secondary rejects a join. A primary of an earlier release has not applied the rule itself.
    static Optional<String> refusal(NodeState node, Message.Join join) {
        boolean hasConsent = join.force() || node.allowOverwrite || join.sync() == SyncMode.NONE;
        return Optional.of("the secondary's disk is not known to be blank or a copy, so it is not overwritten; check"
                        + " that it is the intended disk, and pass --force to erase it")
                .filter(_ -> node.content.isProtected() && !hasConsent);
    }

    /// Returns the advice for a secondary that has found data on other storage than its record describes. A node
    /// without a record gets it only if its peer is a primary, because it may otherwise start a new pair.
    public static Optional<String> foreignDiskAdvice(NodeState node) {
        boolean isPeerPrimary =
                node.peer.answer.filter(it -> it.known().isEmpty()).isPresent();
        boolean isTarget = node.record.isPresent() ? !node.knowsDisk() : isPeerPrimary;
        return Optional.of("this disk has data, and no state file describes it. It is overwritten only if the primary"
                        + " has all of that data. Restart this node with the right disk or a blank one, or "
                        + RESYNC_REMEDY + " to erase this one")
                .filter(_ -> node.content == DiskContent.DATA && isTarget);
    }

    /// Returns the start of a new node's advice: which nodes answer, and which of them have data.
    public static String describe(NodeState node, Collection<? extends PeerState> peers) {
        if (node.content == DiskContent.OWN) {
            return "";
        }
        return peers.stream()
                .map(peer -> "%s %s; ".formatted(title(peer), describe(peer, node.tickedNanos)))
                .collect(Collectors.joining("", "this node %s; ".formatted(describe(node.content)), ""));
    }

    private static String describe(PeerState peer, long nanos) {
        return peer.answer
                .filter(it -> nanos - it.nanos() < Timing.REJOIN_NANOS)
                .map(it -> it.known()
                        .map(known -> "answers and " + describe(known.content()))
                        .orElse("answers and is a primary"))
                .orElse("does not answer");
    }

    private static String describe(DiskContent content) {
        return switch (content) {
            case BLANK -> "is blank";
            case CHECKING -> "is checking that its disk is blank";
            case OWN, DATA, COMPARING, EXPENDABLE -> "has data";
        };
    }

    private static String title(PeerState peer) {
        return peer.name.isEmpty() ? "the peer" : peer.name;
    }
}
