package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;

/// `lockstep cluster add-etcd`.
@Command(
        name = "add-etcd",
        description = {
            "Run a member of etcd on this host, in place of a lost one.",
            "",
            "Run it as root, on a host of a cluster that was founded with --etcd-hosts, after `cluster remove` of the lost host. If this host's own"
                    + " member does not respond, it is replaced by one with new data. If the command is interrupted, run it again.",
            "",
            "If LOCKSTEP_CONFIG_DIR is set, it starts nothing, and prints the command that starts etcd."
        },
        footer = {"", "Example:", "  lockstep cluster add-etcd"})
final class AddEtcdCommand implements Callable<Integer> {
    private static final Duration START_TIMEOUT = Duration.ofMinutes(1);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    @Override
    public Integer call() throws IOException, InterruptedException {
        ServerConfig file = ClusterOption.readDefault();
        Path directory = Objects.requireNonNull(ClusterOption.defaultFile().getParent());
        ClusterKey key = KeyRing.read(Path.of(file.require("--tls-psk"))).current();
        String self = HostAddress.parse("monitor", file.require("--monitor"), 0).host();
        boolean isService = SystemServices.manages(directory);
        if (isService && EtcdOptions.isManaged(file)) {
            SystemServices.check(true);
        }
        try (ClusterClient client = new ClusterOption().client()) {
            List<EtcdMember> members = List.of(client.call(ClusterCalls.ADD_ETCD, Call.NOTHING));
            EtcdMember own = memberAt(members, self);
            if (own.state() == EtcdMember.State.NEW) {
                SetupFiles files = new SetupFiles();
                ManagedEtcd.of(members).writeMember(files, directory, key, own.address(), own.id());
                if (!isService) {
                    System.out.printf(
                            "Added the member %s. To start it, run:%n  %s%n",
                            own.address(), EtcdOptions.startCommand(directory));
                    return 0;
                }
                SystemServices.startEtcd(files, ManagedEtcd.settingsFile(directory));
                awaitOnline(client, self);
            }
            System.out.printf("This host runs one of etcd's %d members.%n", members.size());
        }
        return 0;
    }

    private static void awaitOnline(ClusterClient client, String self) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(START_TIMEOUT);
        while (memberAt(client.etcdMembers(), self).state() != EtcdMember.State.ONLINE) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException("etcd has not started on this host; `journalctl -u etcd` shows why."
                        + " Check that a firewall allows its two ports, and run this command again");
            }
        }
    }

    private static EtcdMember memberAt(List<EtcdMember> members, String self) throws IOException {
        return members.stream()
                .filter(member -> member.host().equals(self))
                .findFirst()
                .orElseThrow(() -> new IOException(
                        "etcd has no member at %s, this host's address; run this command again".formatted(self)));
    }
}
