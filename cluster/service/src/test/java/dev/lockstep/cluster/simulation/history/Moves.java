package dev.lockstep.cluster.simulation.history;

import java.util.Collections;
import java.util.List;
import java.util.stream.LongStream;

/// Everything that may happen in a history.
record Moves(
        VolumeMoves volumes,
        SnapshotMoves snapshots,
        BackupMoves backups,
        GuestMoves guests,
        MediaMoves media,
        MountMoves mounts,
        HostMoves hosts,
        DriveMoves drives,
        Faults faults) {
    static Moves of(Operator operator) {
        VolumeMoves volumes = new VolumeMoves(operator, operator.ledger());
        GuestMoves guests = new GuestMoves(operator, volumes);
        SnapshotMoves snapshots = new SnapshotMoves(operator, operator.ledger(), volumes, guests);
        Faults faults = new Faults(operator, volumes);
        return new Moves(
                volumes,
                snapshots,
                new BackupMoves(operator, snapshots, faults),
                guests,
                new MediaMoves(operator, operator.ledger()),
                new MountMoves(operator, volumes),
                new HostMoves(operator, faults),
                new DriveMoves(operator, faults),
                faults);
    }

    /// Returns all moves, by subject.
    List<List<Move>> bySubject(Operator operator) {
        return List.of(
                volumes.all(),
                snapshots.all(),
                backups.all(),
                guests.all(),
                media.all(),
                mounts.all(),
                new FenceMoves(operator, operator.ledger(), guests, faults).all(),
                new CrashMoves(operator, this).all(),
                hosts.all(),
                drives.all(),
                new PlannedMoves(operator, this).all(),
                new UnattendedMoves(operator, this).all(),
                faults.all());
    }

    /// Returns the first moves of a history. A few consecutive seeds have all that [Move#opens] marks.
    static List<Move> openings(List<List<Move>> subjects, long seed) {
        List<Move> all =
                subjects.stream().flatMap(List::stream).filter(Move::opens).toList();
        return LongStream.range(2 * (seed - 1), 2 * seed)
                .mapToObj(it -> all.get(Math.floorMod(it, all.size())))
                .toList();
    }

    /// Returns a random part of the moves, each as often as its weight. A history with few kinds of moves repeats and
    /// combines them, which one with all kinds would rarely do.
    static List<Move> choose(List<List<Move>> subjects, Operator operator) {
        return subjects.stream()
                .filter(_ -> !operator.oneIn(5))
                .flatMap(List::stream)
                .filter(_ -> !operator.oneIn(3))
                .flatMap(move -> Collections.nCopies(move.weight(), move).stream())
                .toList();
    }
}
