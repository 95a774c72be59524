package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.util.Objects;
import java.util.Optional;

/// The move that rebalancing has begun. It only labels the move, which the volume's record or a [DriveRequest]
/// describes by itself.
///
/// @param volume the volume's name
/// @param id the volume's ID
/// @param to the same as `from` for a move to another drive
/// @param reason a clause for the status, such as `the pool of alpha is 85 % full`
public record RebalanceMove(String volume, String id, String from, String to, String reason) {
    /// The key, relative to the catalog.
    public static final String KEY = "rebalance-move";

    public RebalanceMove {
        Objects.requireNonNull(volume);
        Objects.requireNonNull(id);
        Objects.requireNonNull(from);
        Objects.requireNonNull(to);
        Objects.requireNonNull(reason);
    }

    /// Returns the move that is under way; empty if it is complete, or a command or a rebuild has overruled it.
    public static Optional<RebalanceMove> of(Catalog catalog) {
        return catalog.record(KEY, RebalanceMove.class)
                .filter(move -> catalog.volume(move.volume, move.id)
                        .filter(it -> it.hosts().contains(move.to)
                                && (move.isWithinHost()
                                        ? DriveRequest.of(catalog, move.to, it)
                                                        .filter(request ->
                                                                request.cause() == DriveRequest.Cause.REBALANCING)
                                                        .isPresent()
                                                || ReplicaDrive.isMoving(catalog, move.to, it)
                                        : it.surplus().contains(move.from)))
                        .isPresent());
    }

    /// Whether rebalancing is moving a replica of a volume.
    public static boolean concerns(Catalog catalog, VolumeRecord volume) {
        return of(catalog).filter(move -> move.id.equals(volume.id())).isPresent();
    }

    public boolean isWithinHost() {
        return from.equals(to);
    }

    /// Describes the move in one sentence.
    public String describe() {
        String way = isWithinHost() ? "to another drive of " + to : "from %s to %s".formatted(from, to);
        return "a replica of %s moves %s, because %s".formatted(volume, way, reason);
    }
}
