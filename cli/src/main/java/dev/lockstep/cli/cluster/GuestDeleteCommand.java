package dev.lockstep.cli.cluster;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.service.GuestDeletion;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep guest delete`.
@Command(
        name = "delete",
        description = {
            "Delete a stopped guest with its volumes, snapshots and schedules.",
            "",
            "Without --yes, it lists them, deletes nothing and exits with 1. Backups, files outside the cluster and the"
                    + " volumes that other guests use are kept."
        },
        footer = {"", "Example:", "  lockstep guest delete vm1 --yes"})
final class GuestDeleteCommand extends ClientCommand {
    @Parameters(index = "0", paramLabel = "DOMAIN", description = "The name of the libvirt domain.")
    private String name = "";

    @Option(names = "--yes", description = "Confirm that the listed data is destroyed.")
    private boolean confirmed;

    @Option(
            names = "--force",
            description = "Proceed although an old instance may run on an offline host. Power that host off first.")
    private boolean force;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        GuestDeletion.Inventory inventory = client.call(GuestDeletion.LIST, new GuestCalls.Describe(name));
        ObjectNode json = RecordJson.tree(inventory).put("deleted", confirmed);
        if (!confirmed || !isJson()) {
            print(json, describe(inventory));
        }
        if (!confirmed) {
            throw new IOException("the guest %s is not deleted; pass --yes to destroy it with the listed data"
                    .formatted(Names.quote(name)));
        }
        GuestDeletion.Deleted deleted = client.call(GuestDeletion.DELETE, inventory.confirm(force));
        deleted.pendingHosts()
                .forEach(it -> printProgress(
                        "note: %s undefines the domain as soon as its service and its libvirt run".formatted(it)));
        print(json.setAll(RecordJson.tree(deleted)), name + ": deleted");
    }

    private static String describe(GuestDeletion.Inventory inventory) {
        List<String> lines = new ArrayList<>(List.of(
                line("Volumes", inventory.volumes()),
                line("Snapshots", inventory.snapshots()),
                line("Schedules", inventory.schedules())));
        inventory
                .kept()
                .forEach((volume, reason) -> lines.add("The volume %s is kept, because %s.".formatted(volume, reason)));
        lines.add("Backups are kept.");
        return String.join("\n", lines);
    }

    private static String line(String kind, List<String> names) {
        return "%s to delete: %s".formatted(kind, names.isEmpty() ? "none" : String.join(", ", names));
    }
}
