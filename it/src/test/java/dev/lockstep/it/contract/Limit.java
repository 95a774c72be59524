package dev.lockstep.it.contract;

import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.contract.Cell.Damage;
import dev.lockstep.it.contract.Cell.Kind;
import dev.lockstep.it.contract.Cell.Operation;
import dev.lockstep.it.contract.Cell.Part;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// The cells that cannot hold, and the clauses that they may breach. All other clauses still apply to them.
/// The manual has each under its title on its [#page], with the remedy.
enum Limit {
    /// The checksums of recent writes are not durable, so a damaged block looks like an unflushed write.
    TWO_COPIES_CRASH(
            "Both of two copies lose power soon after a write",
            Clause.RIGHT_DATA,
            Clause.RIGHT_SNAPSHOT,
            Clause.DECIDED),

    /// Only the mark shows where an unflushed write may have reached one copy and not the other.
    LOST_MARK("A write-intent bitmap loses a mark in a crash", Clause.DECIDED, Clause.UNFLUSHED_WRITE),

    /// The primary continues alone, and cannot wait for a peer that may never return.
    PEER_AWAY("The only good copy is away", Clause.NO_ERROR, Clause.REVERTIBLE),

    /// No other copy has the write, or can prove that it has.
    ONLY_COPY("The only current copy loses a write or a checksum", Clause.GOOD_COPY),

    /// A write needs the minimum of copies, and a node cannot join or take a role without storing that.
    NO_SPACE("A host has no space while the copies are not in sync", Clause.NO_ERROR, Clause.UNATTENDED),

    /// A node cannot know whether a silent or blank peer has served alone.
    NO_ARBITER("A node of a pair without an arbiter loses its image or its state", Clause.UNATTENDED),

    /// The image may as well be a foreign one, or the only one with the last writes.
    NO_STATE("A node loses all its state files", Clause.DECIDED),

    /// The secondary's guest continues from its own state, to which only the checkpoint fits.
    COLO_FAILOVER("The primary's disk fails in `colo` mode", Clause.NO_ERROR, Clause.NO_ROLLBACK),

    /// The primary keeps no before-images.
    CHECKPOINT("A pair's checkpoint is damaged", Clause.REVERTIBLE, Clause.NO_ERROR, Clause.GOOD_COPY),

    /// The member finds the loss by its checksums, and needs another member to correct it.
    JOURNAL_TAIL("A snapshot journal loses its newest entries in a crash", Clause.RIGHT_SNAPSHOT, Clause.DECIDED);

    final String title;

    @SuppressWarnings("ImmutableEnumChecker") // Set.of
    private final Set<Clause> waived;

    Limit(String title, Clause... waived) {
        this.title = title;
        this.waived = Set.of(waived);
    }

    /// Returns the page that describes this limit. Those that need a second fault are outside the failure model.
    String page() {
        return switch (this) {
            case PEER_AWAY, ONLY_COPY -> "docs/design/checksums.md";
            default -> "docs/guarantees.md";
        };
    }

    static Optional<Limit> waiving(Clause clause, Cell cell) {
        return Stream.of(values())
                .filter(it -> it.waived.contains(clause) && it.covers(cell))
                .findFirst();
    }

    private boolean covers(Cell cell) {
        boolean two = cell.kind().copies == 2;
        // Of two members that stop together, one may see the other's end first, and then starts alone.
        boolean alone = cell.has(Operation.RESTART)
                ? cell.has(Kind.MEMBERS_2)
                : two && cell.has(Role.PRIMARY) && cell.has(Operation.RESYNC, Operation.CRASH_OF_PEER);
        boolean outdated = cell.has(Damage.OLDER, Damage.DROPPED_WRITE);
        boolean interrupted = cell.stopsHost() || (cell.kind().isPair() && cell.has(Operation.REVERT));
        boolean data = cell.has(Part.DATA);
        // A mirror has its other child back before a client reads, so it lacks only what neither child has.
        boolean lacksData = cell.kind().isQuorum()
                ? data && cell.has(Damage.OLDER)
                : cell.has(Part.DATA, Part.CHECKSUMS) && !cell.has(Damage.NO_SPACE, Damage.DELETED);
        return switch (this) {
            case TWO_COPIES_CRASH ->
                two
                        && data
                        && (outdated || cell.has(Role.PRIMARY, Kind.MEMBERS_2))
                        && cell.has(Operation.CRASH_OF_ALL)
                        && (outdated || cell.has(Damage.ROT));
            case LOST_MARK ->
                cell.has(Kind.PAIR_COLO)
                        && cell.has(Part.BITMAP)
                        && cell.has(Role.PRIMARY)
                        && cell.has(Operation.CRASH, Operation.CRASH_OF_ALL);
            case PEER_AWAY -> alone && lacksData;
            case ONLY_COPY ->
                PEER_AWAY.covers(cell) && cell.has(Part.CHECKSUMS, Damage.OLDER) && !cell.has(Operation.RESTART);
            case NO_SPACE -> cell.has(Damage.NO_SPACE) && interrupted;
            case NO_ARBITER ->
                cell.kind().isPair()
                        && interrupted
                        && !cell.has(Operation.RESYNC)
                        && (cell.has(Part.STATE) || (data && cell.has(Damage.DELETED, Damage.OLDER)));
            case NO_STATE -> !cell.kind().isQuorum() && cell.has(Part.STATE) && cell.has(Damage.DELETED);
            case COLO_FAILOVER -> cell.has(Kind.PAIR_COLO) && data && cell.has(Damage.NO_SPACE, Damage.DELETED);
            case CHECKPOINT ->
                cell.kind().hasCheckpoints()
                        && cell.has(Role.SECONDARY)
                        && cell.has(Part.JOURNAL, Damage.NO_SPACE)
                        && (cell.has(Operation.REVERT)
                                || (cell.has(Kind.PAIR_COLO) && cell.has(Operation.READ) && cell.has(Part.JOURNAL)));
            case JOURNAL_TAIL ->
                cell.kind().hasMembers()
                        && cell.has(Part.JOURNAL)
                        && outdated
                        && cell.has(Operation.CRASH, Operation.CRASH_OF_ALL);
        };
    }
}
