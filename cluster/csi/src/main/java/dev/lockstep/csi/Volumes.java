package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;

import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.csi.wire.Csi;
import io.grpc.Status;
import java.io.IOException;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;

/// Looks up volumes in the cluster's current catalog.
final class Volumes {
    private static final String TOKEN_PREFIX = "after:";

    /// A part of a list.
    ///
    /// @param nextToken empty for the last part
    record Page<T>(List<T> entries, String nextToken) {}

    private Volumes() {}

    static Inventory read(MountHost host, String prefix) throws IOException, InterruptedException {
        return host.call(Inventory.READ, new Inventory.Query(prefix, null));
    }

    /// Reads the inventory with the room that volumes of a storage class can use.
    static Inventory read(MountHost host, String prefix, Parameters parameters)
            throws IOException, InterruptedException {
        String driveClass = parameters.driveClass();
        return host.call(Inventory.READ, new Inventory.Query(prefix, driveClass.isEmpty() ? null : driveClass));
    }

    static Optional<Inventory.Volume> find(MountHost host, String id) throws IOException, InterruptedException {
        return read(host, id).find(id);
    }

    static Inventory.Volume require(MountHost host, String id) throws IOException, InterruptedException {
        return require(read(host, id), id);
    }

    static Inventory.Volume require(Inventory cluster, String id) {
        return cluster.find(id)
                .orElseThrow(() -> rejection(
                        Status.NOT_FOUND,
                        "there is no volume %s; see `lockstep volume list`".formatted(Names.quote(id))));
    }

    /// Returns the node on which a volume is published. The operator's claim does not publish it.
    static Optional<String> publishedNode(Inventory.Volume volume) {
        return Optional.ofNullable(volume.holder()).filter(_ -> volume.admits(ClaimOwner.ORCHESTRATOR));
    }

    /// Returns the cause and the remedy for a call that the volume's holder prevents.
    static String describeHolder(Inventory.Volume volume) {
        return publishedNode(volume).isPresent()
                ? "the volume %s is published on %s; unpublish it there first".formatted(volume.name(), volume.holder())
                : "the operator has claimed it: "
                        + ClaimOwner.OPERATOR.describe(volume.name(), String.valueOf(volume.holder()));
    }

    static Csi.Volume.Builder describe(Inventory.Volume volume) {
        return Csi.Volume.newBuilder()
                .setVolumeId(volume.name())
                .setCapacityBytes(volume.sizeBytes())
                .addAccessibleTopology(Driver.TOPOLOGY);
    }

    /// Returns the requested part of a list. A token names the last ID, so changes in between skip no other entry.
    static <T> Page<T> page(List<T> all, Function<T, String> id, Csi.ListRequest request) {
        String token = request.getStartingToken();
        if (request.getMaxEntries() < 0) {
            throw rejection(Status.INVALID_ARGUMENT, "max_entries must not be negative");
        }
        if (!token.isEmpty() && !token.startsWith(TOKEN_PREFIX)) {
            throw rejection(Status.ABORTED, "the starting token is not valid; list from the beginning");
        }
        List<T> rest = all.stream()
                .filter(it -> (TOKEN_PREFIX + id.apply(it)).compareTo(token) > 0)
                .sorted(Comparator.comparing(id))
                .toList();
        int count = request.getMaxEntries();
        return count == 0 || count >= rest.size()
                ? new Page<>(rest, "")
                : new Page<>(rest.subList(0, count), TOKEN_PREFIX + id.apply(rest.get(count - 1)));
    }
}
