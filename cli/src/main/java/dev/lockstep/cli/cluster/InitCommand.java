package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cluster.setup.HostSetup;
import dev.lockstep.cluster.setup.ManagedEtcd;
import java.io.IOException;
import java.nio.file.Files;
import java.util.Optional;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep cluster init`.
@Command(
        name = "init",
        description = {
            "Found a cluster on this host, and print the command for the other hosts.",
            "",
            "Run it as root. It writes a new key and the configuration to /etc/lockstep, and starts the service lockstep@cluster. If it fails, it removes what"
                    + " it wrote. If it is interrupted, run it again.",
            "",
            "If LOCKSTEP_CONFIG_DIR is set, it writes to that directory, starts nothing, and prints the commands that start the host."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep cluster init --etcd-hosts 10.0.0.11,10.0.0.12,10.0.0.13",
            "  lockstep cluster init --etcd etcd://etcd1:2379,etcd2:2379,etcd3:2379 --pool /srv/pool"
        })
final class InitCommand implements Callable<Integer> {
    @Mixin
    private SetupOptions options = new SetupOptions();

    @Override
    public Integer call() throws IOException, InterruptedException {
        boolean isRepeat = Files.exists(ClusterOption.defaultFile());
        if (isRepeat && options.followAddressChange(ClusterOption.readDefault())) {
            System.err.printf(
                    "lockstep cluster init: this host is set up, and keeps the addresses in %s; only `lockstep cluster set-address` changes them%n",
                    ClusterOption.defaultFile());
        }
        SetupOptions.Host host = options.host(null);
        // The set-up deletes the catalog of a pool without replicas.
        Optional<ManagedEtcd> etcd = isRepeat ? savedMembers() : Optional.empty();
        SetupRun setup = new SetupRun(host, new HostSetup(host, true, false, false));
        setup.run(null);
        setup.report(host.managed() != null && host.managed().members().size() > 1, Optional.empty());
        System.out.println();
        InviteCommand.print(ClusterOption.readDefault(), etcd, InviteCommand.VALIDITY_DEFAULT);
        if (isRepeat && host.managed() != null && etcd.isEmpty()) {
            System.out.println("If the members of etcd or their addresses have changed, that command is outdated."
                    + " `lockstep cluster invite` prints the present one when this host is in the cluster.");
        }
        return 0;
    }

    private static Optional<ManagedEtcd> savedMembers() throws InterruptedException {
        try {
            return InviteCommand.savedMembers(ClusterOption.readDefault());
        } catch (IOException _) {
            // The set-up restores missing files, or reports them.
            return Optional.empty();
        }
    }
}
