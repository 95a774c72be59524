package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.procedure.Verification;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep volume verify`.
@Command(
        name = "verify",
        description = {
            "Read and compare the replicas of a volume while clients use it.",
            "",
            "It prints one line for each range that differs: the offset, the length in bytes, and the hosts whose copies are wrong, 'lost' or"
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
                    "Rewrite the copies that fail their checksums or are outvoted. Other ranges are left unchanged, unless you pass --prefer.")
    private boolean repair;

    @Option(
            names = "--prefer",
            paramLabel = "HOST",
            description =
                    "With --repair: where neither checksums nor a majority decide, overwrite the other replicas with this host's data.")
    private @Nullable String prefer;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        if (prefer != null && !repair) {
            throw new UsageError("--prefer needs --repair");
        }
        Findings findings = new Findings();
        Verification.Result result = new Verification(name, repair, prefer).run(client, findings, this::printProgress);
        if (result.failure() == null || isJson()) {
            ObjectNode json = Json.object()
                    .put("name", name)
                    .put("sizeBytes", result.sizeBytes())
                    .put("comparedReplicas", result.comparedReplicas())
                    .put("equal", result.failure() == null);
            if (!result.snapshotFaults().isEmpty()) {
                json.set("snapshots", RecordJson.value(result.snapshotFaults()));
            }
            print(
                    json.set("differing", findings.ranges),
                    result.hasFindings()
                            ? "Repaired the listed ranges."
                            : "%d bytes are the same on the %d replicas that are in sync."
                                    .formatted(result.sizeBytes(), result.comparedReplicas()));
        }
        if (result.failure() != null) {
            throw new IOException(result.failure());
        }
    }

    /// Prints each finding, or with `--json` collects the ranges.
    private final class Findings implements Verification.Listener {
        private final ArrayNode ranges = Json.array();

        @Override
        public void rangeDiffers(Record range, String line) {
            if (isJson()) {
                ranges.add(RecordJson.tree(range));
            } else {
                System.out.println(line);
            }
        }

        @Override
        public void snapshotDiffers(String line) {
            if (!isJson()) {
                System.out.println(line);
            }
        }
    }
}
