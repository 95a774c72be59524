package dev.lockstep.it.contract;

import dev.lockstep.colo.machine.Role;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;

/// One case of the contract: a damage to one part of one copy, and what happens next.
///
/// @param role the role of the damaged copy. A quorum's first child counts as its primary
record Cell(Kind kind, Damage damage, Part part, Role role, Operation then) {
    enum Kind {
        /// Three children with a threshold of two.
        QUORUM_3(3),
        /// A mirror: two children with a threshold of one.
        QUORUM_2(2),
        PAIR_SYNC(2),
        PAIR_CHECKPOINT(2),
        PAIR_COLO(2),
        MEMBERS_2(2),
        MEMBERS_3(3);

        final int copies;

        Kind(int copies) {
            this.copies = copies;
        }

        boolean hasMembers() {
            return this == MEMBERS_2 || this == MEMBERS_3;
        }

        boolean hasCheckpoints() {
            return this == PAIR_CHECKPOINT || this == PAIR_COLO;
        }

        boolean isQuorum() {
            return this == QUORUM_3 || this == QUORUM_2;
        }

        boolean isPair() {
            return this == PAIR_SYNC || hasCheckpoints();
        }
    }

    enum Damage {
        /// One byte changes.
        ROT,
        /// The sector with the checksums of the disk has random content.
        GARBAGE,
        /// One page has its previous content again.
        DROPPED_WRITE,
        READ_ERROR,
        SLOW_READ_ERROR,
        NO_SPACE,
        DELETED,
        /// An earlier version is copied over the files, with its modification time.
        OLDER
    }

    enum Part {
        DATA,
        CHECKSUMS,
        BITMAP,
        /// The snapshots of a member, or the durable checkpoint buffers of a pair.
        JOURNAL,
        STATE
    }

    /// In the order in which a row runs them. Those that restart the damaged copy come first, so that they meet no
    /// damage that an earlier cell has left unnoticed.
    enum Operation {
        /// All copies stop cleanly, and start again.
        RESTART,
        /// All hosts lose power.
        CRASH_OF_ALL,
        /// All processes are killed, and their hosts keep the unsynced writes.
        KILL_OF_ALL,
        /// The host of the damaged copy loses power.
        CRASH,
        /// A secondary misses a write, and returns.
        RESYNC,
        /// A secondary misses a write, and returns after the primary has restarted.
        RESTART_ALONE,
        /// The host of a good copy in the other role loses power.
        CRASH_OF_PEER,
        READ,
        PARTIAL_WRITE,
        /// The advised repair comes before any client has met the damage.
        REPAIR,
        SWITCHOVER,
        /// Members take a snapshot, and revert to it and to an older one. A pair rolls back to its checkpoint.
        REVERT,
        RESIZE
    }

    static List<Cell> all() {
        List<Cell> cells = new ArrayList<>();
        for (Kind kind : Kind.values()) {
            for (Damage damage : Damage.values()) {
                for (Part part : Part.values()) {
                    for (Role role : Role.values()) {
                        for (Operation then : Operation.values()) {
                            cells.add(new Cell(kind, damage, part, role, then));
                        }
                    }
                }
            }
        }
        cells.removeIf(cell -> !cell.hasPart() || !cell.hasOperation());
        return cells;
    }

    private boolean hasPart() {
        if (damage == Damage.GARBAGE && part != Part.CHECKSUMS) {
            return false;
        }
        return switch (part) {
            case DATA, STATE -> true;
            // A quorum has its bitmap and its checksums in its state file.
            case BITMAP, CHECKSUMS -> !kind.isQuorum() || !has(Damage.NO_SPACE, Damage.DELETED, Damage.OLDER);
            case JOURNAL -> kind.hasMembers() || (kind.hasCheckpoints() && role == Role.SECONDARY);
        };
    }

    private boolean hasOperation() {
        return switch (then) {
            case CRASH, CRASH_OF_PEER, SWITCHOVER -> !kind.isQuorum();
            case KILL_OF_ALL -> part == Part.DATA;
            case RESTART_ALONE -> !kind.isQuorum() && part == Part.BITMAP && role == Role.PRIMARY;
            case REVERT -> kind.hasMembers() || kind.hasCheckpoints();
            default -> true;
        };
    }

    /// Whether one of the cell's coordinates is among the values.
    boolean has(Enum<?>... values) {
        return !Collections.disjoint(List.of(kind, damage, part, role, then), List.of(values));
    }

    /// Whether the damage strikes while a host is down.
    boolean stopsHost() {
        return then.compareTo(Operation.READ) < 0;
    }

    /// Returns what the cells that differ only in their operation have in common.
    List<Enum<?>> row() {
        return List.of(kind, damage, part, role);
    }

    /// Returns the number of the damaged copy. Copy 0 begins as the primary.
    int victim() {
        return role == Role.PRIMARY ? 0 : 1;
    }

    @Override
    public String toString() {
        return "%s/%s/%s/%s/%s".formatted(kind, damage, part, role, then).toLowerCase(Locale.ROOT);
    }
}
