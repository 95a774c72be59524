package dev.lockstep.it.contract;

import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.contract.Cell.Damage;
import dev.lockstep.it.contract.Cell.Operation;
import dev.lockstep.it.contract.Cell.Part;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// The cells that cannot hold, and the clauses that they may breach. All other clauses still apply to them.
/// `docs/guarantees.md` has each under its title, with the remedy.
enum Limit {
/// A write needs the minimum of copies, and a role change needs the state of the nodes that remain.
NO_SPACE("A host has no space while another one is away", Clause.NO_ERROR, Clause.UNATTENDED),

/// A write to the newest segment leaves no trace elsewhere.
OLDER_JOURNAL("A journal loses its newest entries", Clause.RIGHT_SNAPSHOT, Clause.DECIDED),

    /// The peer is down, or outdated, when the damage strikes. No second copy has every write.
    ONLY_COPY("The only current copy is damaged", Clause.NO_ERROR, Clause.UNATTENDED),

    /// Without an arbiter, a secondary cannot tell a primary that has lost its records from a new host.
    MANUAL_FAILOVER("A pair without an arbiter loses its primary's files", Clause.UNATTENDED),

    /// The primary keeps no before-images.
    CHECKPOINT("A checkpoint has only one copy", Clause.REVERTIBLE, Clause.NO_ERROR);

    final String title;

    @SuppressWarnings("ImmutableEnumChecker") // Set.of
    private final Set<Clause> waived;

    Limit(String title, Clause... waived) {
        this.title = title;
        this.waived = Set.of(waived);
    }

    static Optional<Limit> waiving(Clause clause, Cell cell) {
        return Stream.of(values()).filter(it -> it.waived.contains(clause) && it.covers(cell)).findFirst();
    }

    private boolean covers(Cell cell) {
        return switch (this) {
            case NO_SPACE -> cell.has(Damage.NO_SPACE) && cell.has(Operation.RESYNC, Operation.CRASH_OF_PEER);
case OLDER_JOURNAL -> false;
case ONLY_COPY -> cell.kind().copies == 2 && cell.has(Role.PRIMARY) && cell.has(Operation.RESYNC) && cell.has(Damage.OLDER) && cell.has(Part.DATA, Part.CHECKSUMS);
            case MANUAL_FAILOVER -> cell.kind().isPair() && (cell.has(Part.STATE, Damage.NO_SPACE) || (cell.has(Part.DATA) && cell.has(Damage.DELETED, Damage.OLDER)));
case CHECKPOINT -> cell.kind().hasCheckpoints() && cell.has(Role.SECONDARY) && cell.has(Operation.REVERT, Operation.READ);
        };
    }
}
