package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.volume.VolumeCalls;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep volume recover`.
@Command(
        name = "recover",
        description = {
            "Show what each copy of a volume has, or make an unavailable volume serve from one.",
            "",
            "Without --from, it changes nothing. With --from, it returns when the volume serves, even from a single copy. The other copies are"
                    + " then overwritten with the chosen one. The copy with the higher stamp is the more recent."
        },
        footer = {"", "Examples:", "  lockstep volume recover vm1", "  lockstep volume recover vm1 --from bravo"})
final class RecoverCommand extends VolumeCommand.Named {
    @Option(names = "--from", paramLabel = "HOST", description = "Make the copy on this host the primary.")
    private @Nullable String from;

    @Option(
            names = "--force",
            description = "Proceed even if the copy may lack flushed writes. Those writes are lost permanently.")
    private boolean force;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        if (from != null) {
            print(client.recover(name, from, force));
        } else if (force) {
            throw new UsageError("--force needs --from HOST; run the command without options to see the copies");
        } else {
            VolumeCopies copies = client.call(VolumeCalls.COPIES, new VolumeCalls.Named(name));
            print(RecordJson.tree(copies), StatusText.of(copies));
        }
    }
}
