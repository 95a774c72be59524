package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.colo.Side.SnapshotFault;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep volume verify`.
@Command(
        name = "verify",
        description = {
            "Compare the replicas of a volume while clients use it.",
            "",
            "It prints one line for each range that differs: the offset, the length in bytes, and the hosts that differ from the majority, or"
                    + " 'no-majority'. The exit status is 1 if a range differs and has not been repaired.",
            "",
            "The copies of the volume's snapshots are checked too. Their lines begin with the snapshot's name, and end with"
                    + " 'differs', 'no-majority', 'repaired' or 'damaged'. A damaged copy is replaced in the background."
        },
        footer = {"", "Example:", "  lockstep volume verify vm1"})
final class VerifyCommand extends VolumeCommand.Named {
    @Option(
            names = "--repair",
            description =
                    "Rewrite the ranges that differ from the majority. With two replicas, the primary's data is copied, unless you pass --prefer.")
    private boolean repair;

    @Option(
            names = "--prefer",
            paramLabel = "HOST",
            description =
                    "With --repair: where no majority agrees, overwrite the other replicas with this host's data.")
    private @Nullable String prefer;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        if (prefer != null && !repair) {
            throw new UsageError("--prefer needs --repair");
        }
        int compared = client.volume(name).inSync();
        ArrayNode ranges = Json.array();
        SnapshotFaults snapshots = new SnapshotFaults(client, name);
        long count = 0;
        boolean undecided = false;
        long offset = 0;
        long size;
        do {
            JsonNode step = prefer == null ? client.verify(name, offset, repair) : client.repair(name, offset, prefer);
            for (JsonNode range : step.path("votes").isEmpty() ? step.path("differing") : step.path("votes")) {
                boolean decided = range.path("majority").asBoolean(true);
                undecided |= !decided;
                count++;
                if (isJson()) {
                    ranges.add(range);
                } else {
                    String hosts = range.path("minority")
                            .valueStream()
                            .map(JsonNode::asText)
                            .collect(Collectors.joining(","));
                    System.out.println("%s %s %s"
                            .formatted(range.path("offset"), range.path("length"), decided ? hosts : "no-majority")
                            .strip());
                }
            }
            for (String line : snapshots.add(step.path("snapshots"))) {
                if (!isJson()) {
                    System.out.println(line);
                }
            }
            offset = step.path("endBytes").asLong();
            size = step.path("diskBytes").asLong();
            if (offset < size) {
                printProgress("compared " + StatusText.percent(offset, size));
            }
        } while (offset < size);

        undecided |= snapshots.has(SnapshotFault.NO_MAJORITY);
        boolean differs = undecided || (!repair && count > 0) || snapshots.has(SnapshotFault.DIFFERS);
        boolean isEqual = !differs && !snapshots.has(SnapshotFault.DAMAGED);
        if (isEqual || isJson()) {
            ObjectNode result = Json.object()
                    .put("name", name)
                    .put("sizeBytes", size)
                    .put("comparedReplicas", compared)
                    .put("equal", isEqual);
            if (!snapshots.all().isEmpty()) {
                result.set("snapshots", snapshots.all());
            }
            print(
                    result.set("differing", ranges),
                    count == 0 && snapshots.all().isEmpty()
                            ? "%d bytes are the same on the %d replicas that are in sync.".formatted(size, compared)
                            : "Repaired the listed ranges.");
        }
        if (differs) {
            throw new IOException(
                    undecided
                            ? "no majority of the replicas of %s agrees on some ranges; restore them from a backup, write them again, or pass --repair --prefer HOST"
                                    .formatted(name)
                            : "the replicas of %s differ in the listed ranges; pass --repair to rewrite them"
                                    .formatted(name));
        }
        if (!isEqual) {
            throw new IOException(
                    "the listed copies of the snapshots of %s are damaged, and are replaced if another host has them; check the disks there, and see `lockstep snapshot list %s`"
                            .formatted(name, name));
        }
    }
}
