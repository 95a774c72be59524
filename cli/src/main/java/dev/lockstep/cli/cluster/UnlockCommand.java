package dev.lockstep.cli.cluster;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.importer.VolumeEncryption;
import dev.lockstep.cluster.report.VolumeStatus;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep volume unlock`.
@Command(
        name = "unlock",
        description = {
            "Give the hosts the key of an encrypted volume.",
            "",
            "The hosts store the key, and fetch it from each other. You need this command only if none has it, as after a restore at a new site."
        },
        footer = {"", "Example:", "  lockstep volume unlock vm1 --key-file vm1.key"})
final class UnlockCommand extends ClientCommand {
    @Parameters(
            arity = "0..1",
            paramLabel = "NAME",
            description = "The volume's name. Default: each volume whose key a host lacks.")
    private @Nullable String name;

    @Option(
            names = KeyFileOption.NAME,
            required = true,
            paramLabel = "FILE",
            description = "The key file with which the volume was created.")
    private Path keyFile = Path.of("");

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        VolumeEncryption encryption = new VolumeEncryption(client, new EncryptionKey(keyFile));
        if (name != null) {
            encryption.unlock(client.volume(name));
            print(client.volume(name));
            return;
        }
        List<String> unlocked = new ArrayList<>();
        List<String> failures = new ArrayList<>();
        for (VolumeStatus volume : client.status().volumes()) {
            try {
                if (!volume.lockedHosts().isEmpty()) {
                    encryption.unlock(volume);
                    unlocked.add(volume.name());
                }
            } catch (IOException e) {
                // The other volumes may have this key.
                failures.add(e.getMessage());
            }
        }
        print(RecordJson.value(unlocked), "Unlocked: " + (unlocked.isEmpty() ? "none" : String.join(", ", unlocked)));
        if (!failures.isEmpty()) {
            throw new IOException(String.join("; ", failures));
        }
    }
}
