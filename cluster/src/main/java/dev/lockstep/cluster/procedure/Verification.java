package dev.lockstep.cluster.procedure;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import dev.lockstep.block.Units;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.colo.Side.SnapshotFault;
import java.io.IOException;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Compares the replicas of a whole volume and of its snapshots, in steps of about a second.
///
/// @param repair whether to rewrite the ranges that differ
/// @param preferred the host whose data a repair takes where no majority agrees; null for none
/// @hidden
public record Verification(
        String volume, boolean repair, @Nullable String preferred) {

    /// Receives the findings as they are made, so that their number does not affect memory.
    public interface Listener {
        /// Reports a range of the volume in which the replicas differ.
        ///
        /// @param line the offset, the length and the hosts that differ
        void rangeDiffers(JsonNode range, String line);

        /// Reports a range of a snapshot whose copies differ or are damaged.
        ///
        /// @param line the snapshot, the range, the hosts and the outcome
        void snapshotDiffers(String line);
    }

    /// The outcome of a verification.
    ///
    /// @param comparedReplicas the number of replicas that were in sync at the start
    /// @param snapshotFaults the findings about snapshots
    /// @param hasFindings whether anything differed, even if it has been repaired
    /// @param failure describes what still differs, with the remedy; null if all copies are equal
    public record Result(
            long sizeBytes,
            int comparedReplicas,
            ArrayNode snapshotFaults,
            boolean hasFindings,
            @Nullable String failure) {}

    public Result run(ClusterClient client, Listener listener, Consumer<String> progress)
            throws IOException, InterruptedException {
        int compared = client.volume(volume).inSync();
        SnapshotFaults snapshots = new SnapshotFaults(client, volume);
        boolean differed = false;
        boolean undecided = false;
        long offset = 0;
        long size;
        do {
            JsonNode step = preferred == null
                    ? client.verify(volume, offset, repair)
                    : client.repair(volume, offset, preferred);
            for (JsonNode range : step.path("votes").isEmpty() ? step.path("differing") : step.path("votes")) {
                differed = true;
                undecided |= !isDecided(range);
                listener.rangeDiffers(range, describe(range));
            }
            snapshots.add(step.path("snapshots")).forEach(listener::snapshotDiffers);
            offset = step.path("endBytes").asLong();
            size = step.path("diskBytes").asLong();
            if (offset < size) {
                progress.accept("compared " + Units.percent(offset, size));
            }
        } while (offset < size);
        return new Result(
                size,
                compared,
                snapshots.all(),
                differed || !snapshots.all().isEmpty(),
                failure(differed, undecided, snapshots));
    }

    private static boolean isDecided(JsonNode range) {
        return range.path("majority").asBoolean(true);
    }

    private static String describe(JsonNode range) {
        String hosts =
                range.path("minority").valueStream().map(JsonNode::asText).collect(Collectors.joining(","));
        return "%s %s %s"
                .formatted(range.path("offset"), range.path("length"), isDecided(range) ? hosts : "no-majority")
                .strip();
    }

    private @Nullable String failure(boolean differed, boolean undecided, SnapshotFaults snapshots) {
        if (undecided || snapshots.has(SnapshotFault.NO_MAJORITY)) {
            return "no majority of the replicas of %s agrees on some ranges; restore them from a backup, write them again, or pass --repair --prefer HOST"
                    .formatted(volume);
        }
        if ((differed && !repair) || snapshots.has(SnapshotFault.DIFFERS)) {
            return "the replicas of %s differ in the listed ranges; pass --repair to rewrite them".formatted(volume);
        }
        if (snapshots.has(SnapshotFault.DAMAGED)) {
            return "the listed copies of the snapshots of %s are damaged, and are replaced if another host has them; check the disks there, and see `lockstep snapshot list %s`"
                    .formatted(volume, volume);
        }
        return null;
    }
}
