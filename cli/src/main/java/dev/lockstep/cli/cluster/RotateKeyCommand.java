package dev.lockstep.cli.cluster;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.RotationProgress;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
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
        AtomicReference<RotationProgress> last = new AtomicReference<>(begin(client));
        await(() -> {
            last.set(step(last.get()));
            return last.get().remaining();
        });
        RotationProgress result = last.get();
        print(RecordJson.tree(result).without("remaining"), describe(result));
    }

    /// Each step has its own connection, because over TCP the last phase ends one that has used the old key.
    private RotationProgress step(RotationProgress last) throws IOException, InterruptedException {
        try (ClusterClient client = connect()) {
            return client.continueKeyRotation(last);
        } catch (QmpException e) {
            throw e;
        } catch (IOException e) {
            throw new IOException("cannot rotate the key: %s; run the command again".formatted(e.getMessage()), e);
        }
    }

    private static RotationProgress begin(ClusterClient client) throws IOException, InterruptedException {
        try {
            return client.beginKeyRotation();
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND) {
                throw new IOException(
                        "cannot rotate the key: this host's service runs an earlier release; upgrade and restart all hosts",
                        e);
            }
            throw e;
        }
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
