package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.procedure.BlockRestore;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep volume restore-blocks`.
@Command(
        name = "restore-blocks",
        description = {
            "Rewrite the blocks that every replica of a volume has lost.",
            "",
            "No other block changes. The volume must have no clients. The blocks may then be older than the rest, so check the file system afterwards."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep volume restore-blocks vm1 --from vm1@before",
            "  lockstep volume restore-blocks vm1 --from restored.raw -f raw"
        })
final class RestoreBlocksCommand extends VolumeCommand.Named {
    @Option(
            names = "--from",
            paramLabel = "IMAGE",
            description =
                    "Copy them from the same offsets of a snapshot, VOLUME@NAME, or of a file or a URI, such as a restored backup.")
    private @Nullable String from;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description =
                    "The format of --from. Default: raw for *.raw, or else detected. Pass it for any other raw disk that a guest has written.")
    private @Nullable String format;

    @Option(names = "--zero", description = "Give their data up, and fill them with zeroes.")
    private boolean zero;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        if (zero == (from != null)) {
            throw new UsageError("pass either --from IMAGE or --zero");
        }
        if (zero && format != null) {
            throw new UsageError("--format is the format of --from, which is missing");
        }
        try (OpenImage image = from == null ? null : open(client, from)) {
            long bytes = new BlockRestore(client, name).run(image == null ? null : image.connect(true));
            printProgress("rewrote " + Sizes.human(bytes));
        }
        print(client.volume(name));
    }

    private OpenImage open(ClusterClient client, String source) throws IOException, InterruptedException {
        if (!CreateCommand.isSnapshot(source, format)) {
            return CreateCommand.open(source, format);
        }
        VolumeStatus volume = client.volume(name);
        return CreateCommand.openSnapshot(volume, source + (volume.encryption() == null ? "" : ClientServer.ENCRYPTED));
    }
}
