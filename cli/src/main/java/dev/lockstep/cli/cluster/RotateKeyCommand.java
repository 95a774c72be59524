package dev.lockstep.cli.cluster;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.keys.RotationProgress;
import dev.lockstep.cluster.procedure.RotationProcedure;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import picocli.CommandLine.Command;

/// `lockstep cluster rotate-key`.
@Command(
        name = "rotate-key",
        description = {
            "Replace the cluster's key and etcd's certificates, as after the removal of a host.",
            "",
            "Volumes keep serving. Afterwards the old key and all join tokens open nothing, and connections that others have opened with them fail."
                    + " A host that is offline keeps its data, and has to join again. If the command is interrupted, run it again on any host.",
            "",
            "If the cluster was founded with --etcd-hosts, each member of etcd is restarted twice, one at a time. Without systemd, the command prints"
                    + " which member to restart, and waits for that. It does not change the credentials of an existing etcd, or those of backups."
        },
        footer = {"", "Example:", "  lockstep cluster rotate-key"})
final class RotateKeyCommand extends ClientCommand {
    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        RotationProgress result = RotationProcedure.rotate(client, this::connect, this::printProgress);
        print(RecordJson.tree(result).without("remaining"), describe(result));
    }

    private static String describe(RotationProgress result) {
        List<String> lines = new ArrayList<>();
        lines.add(
                result.replacesCertificates()
                        ? "Replaced the cluster's key and etcd's certificates."
                        : "Replaced the cluster's key. Change etcd's password or certificates too: they also give control of the cluster.");
        for (String host : result.leftOut()) {
            lines.add(
                    ("%1$s was offline, and still accepts the old key. To return it with its data, run `lockstep cluster"
                                    + " invite` here, and the command that it prints on %1$s.")
                            .formatted(host));
        }
        return String.join("\n", lines);
    }
}
