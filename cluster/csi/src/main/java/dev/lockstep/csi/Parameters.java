package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;

import dev.lockstep.block.open.Numbers;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.snapshot.Inventory;
import io.grpc.Status;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.ToLongBiFunction;
import org.jspecify.annotations.Nullable;

/// The parameters of a storage class.
///
/// @param replicas null for the cluster's default
/// @param iops 0 for no limit
/// @param bytesPerSecond 0 for no limit
/// @param driveClass empty for any drive
record Parameters(@Nullable Integer replicas, long iops, long bytesPerSecond, String driveClass) {
    /// The sidecars of Kubernetes add keys that begin with this.
    private static final String RESERVED = "csi.storage.k8s.io/";

    static Parameters parse(Map<String, String> given) {
        requireKnown(given, List.of("replicas", "iops", "bandwidth", "driveClass"));
        long replicas = number(given, "replicas");
        if (given.containsKey("replicas") && (replicas < 1 || replicas > VolumeRecord.REPLICAS_MAX)) {
            throw rejection(
                    Status.INVALID_ARGUMENT,
                    "the parameter replicas must be between 1 and %d".formatted(VolumeRecord.REPLICAS_MAX));
        }
        try {
            VolumeSettings limits = VolumeSettings.DEFAULT
                    .withLimits(number(given, "iops"), number(given, "bandwidth"))
                    .withDriveClass(given.getOrDefault("driveClass", "").strip().replaceFirst("^(any|none)$", ""));
            return new Parameters(
                    replicas == 0 ? null : (int) replicas, limits.iops(), limits.bytesPerSecond(), limits.driveClass());
        } catch (IllegalArgumentException e) {
            throw rejection(
                    Status.INVALID_ARGUMENT, String.valueOf(e.getMessage()).replace("--", "the parameter "));
        }
    }

    private static long number(Map<String, String> given, String key) {
        String text = given.getOrDefault(key, "0").strip();
        try {
            return key.equals("bandwidth")
                    ? Numbers.bytes(text.replaceFirst("(?<=[KMGT])iB?$", ""))
                    : Long.parseLong(text);
        } catch (IllegalArgumentException _) {
            throw rejection(
                    Status.INVALID_ARGUMENT,
                    "the parameter %s must be a number, not %s".formatted(key, Names.quote(text)));
        }
    }

    static void requireKnown(Map<String, String> given, List<String> known) {
        for (String key : given.keySet()) {
            if (!known.contains(key) && !key.startsWith(RESERVED)) {
                throw rejection(
                        Status.INVALID_ARGUMENT,
                        "there is no parameter %s; use %s".formatted(Names.quote(key), String.join(", ", known)));
            }
        }
    }

    int replicasIn(Inventory cluster) {
        return Objects.requireNonNullElse(
                replicas, VolumeRecord.defaultReplicas(cluster.roomBytes().size()));
    }

    boolean hasLimitsOf(Inventory.Volume volume) {
        return volume.iops() == iops && volume.bytesPerSecond() == bytesPerSecond;
    }

    boolean hasReplicasOf(Inventory.Volume volume) {
        return (replicas == null || replicas == volume.replicas())
                && (driveClass.isEmpty() || driveClass.equals(volume.driveClass()));
    }

    /// Returns the size of the largest volume that could be created.
    long largestBytes(Inventory cluster) {
        return capacity(cluster, Map.of(), (room, copies) -> copies <= room.size() ? room.get(copies - 1) : 0);
    }

    /// Returns the sum of the sizes of the volumes that could be created.
    long availableBytes(Inventory cluster) {
        return capacity(cluster, cluster.furtherBytes(), Parameters::totalBytes);
    }

    /// A volume needs room for its writes now, and for all its replicas when the hosts that are away return.
    ///
    /// @param further what is added to each host's room
    /// @param measure takes the hosts' room in descending order, and a number of copies
    private long capacity(Inventory cluster, Map<String, Long> further, ToLongBiFunction<List<Long>, Integer> measure) {
        int copies = replicasIn(cluster);
        return Math.min(
                measure.applyAsLong(descending(cluster.roomBytes(), further), VolumeRecord.minimumReplicas(copies)),
                measure.applyAsLong(descending(cluster.eventualRoomBytes(), further), copies));
    }

    private static List<Long> descending(Map<String, Long> room, Map<String, Long> further) {
        return room.entrySet().stream()
                .map(it -> it.getValue() + further.getOrDefault(it.getKey(), 0L))
                .sorted(Comparator.reverseOrder())
                .toList();
    }

    /// The replicas of a volume need different hosts, so the largest hosts may not be filled.
    private static long totalBytes(List<Long> room, int copies) {
        long available = Long.MAX_VALUE;
        for (int largest = 0; largest < copies; largest++) {
            available = Math.min(
                    available, room.stream().skip(largest).mapToLong(it -> it).sum() / (copies - largest));
        }
        return available;
    }
}
