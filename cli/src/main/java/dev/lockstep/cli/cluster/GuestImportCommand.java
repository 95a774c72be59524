package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Names;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep guest import`.
@Command(
        name = "import",
        description = {
            "Copy a libvirt domain's disks and firmware state into volumes, and make it highly available.",
            "",
            "Run it as root on the host where the domain is defined. A running domain keeps running, and a stopped one"
                    + " stays off. The original files are kept. If the command is interrupted, the domain keeps working;"
                    + " run it again. For an existing guest, it copies the disks that are outside the cluster."
        },
        footer = {"", "Example:", "  lockstep guest import vm1"})
final class GuestImportCommand extends GuestCommand.Add {
    @Option(
            names = "--replicas",
            paramLabel = "N",
            description = "The number of copies of each new volume. Default: 3, or 2 in a cluster of two hosts.")
    private @Nullable Integer replicas;

    @Option(
            names = "--vhost-user",
            description =
                    "Attach the disks as vhost-user-blk devices instead of over NBD, from the guest's next start.")
    private boolean vhostUser;

    @Override
    JsonNode execute(ClusterClient client, ObjectNode request) throws IOException, InterruptedException {
        int count = replicas == null ? 0 : VolumeCommand.checkReplicas(replicas);
        ObjectNode check = request.deepCopy().put("vhost-user", vhostUser);
        JsonNode domain = client.execute("guest-import-check", check.without("timeout"));
        Virsh virsh = new Virsh(
                domain.path("uuid").asText(), Path.of(domain.path("socket").asText()));
        Path lock = Path.of("/run/lockstep-import-%s.lock".formatted(virsh.uuid()));
        ObjectNode add = request.put("start", false);
        try (FileChannel file = FileChannel.open(lock, StandardOpenOption.CREATE, StandardOpenOption.WRITE)) {
            if (file.tryLock() == null) {
                throw new IOException("another import of it is running");
            }
            return new GuestImport(client, virsh, count, this::printProgress)
                    .run(vhostUser, xml -> client.execute("guest-add", add.put("xml", xml)));
        } catch (IOException e) {
            throw new IOException(
                    "cannot import the guest %s: %s"
                            .formatted(Names.quote(request.path("name").asText()), e.getMessage()),
                    e);
        }
    }
}
