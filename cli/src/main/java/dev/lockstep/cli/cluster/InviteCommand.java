package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.EtcdMember;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import picocli.CommandLine.Command;

/// `lockstep cluster invite`.
@Command(
        name = "invite",
        description = {
            "Print the command with which another host joins this host's cluster.",
            "",
            "The command contains the cluster's key."
        },
        footer = {"", "Example:", "  lockstep cluster invite"})
final class InviteCommand implements Callable<Integer> {
    @Override
    public Integer call() throws IOException, InterruptedException {
        ServerConfig file = ClusterOption.readDefault();
        List<EtcdMember> members = List.of();
        try (ClusterClient client = new ClusterOption().client()) {
            if (client.status().fault() == null) {
                members = client.etcdMembers();
            }
        } catch (IOException e) {
            System.err.println("lockstep cluster invite: warning: no host can join until this host's service responds: "
                    + Failure.sentence(e));
        }
        print(file, members);
        return 0;
    }

    /// @param members etcd's present members; none to print the configured ones
    static void print(ServerConfig file, List<EtcdMember> members) throws IOException {
        List<String> words = new ArrayList<>(List.of(
                require(file, "--monitor"),
                "--key",
                ClusterKey.read(Path.of(require(file, "--tls-psk"))).hex()));
        String certificates = file.get(EtcdOptions.CERTIFICATES);
        boolean isManaged = ManagedEtcd.isUsedBy(file);
        if (isManaged) {
            ManagedEtcd etcd = members.isEmpty()
                    ? ManagedEtcd.parse(require(file, EtcdOptions.URL).replaceFirst("^etcd://", ""))
                    : ManagedEtcd.of(members);
            words.addAll(List.of("--etcd-hosts", etcd.hosts()));
        } else {
            for (String option : List.of(EtcdOptions.URL, EtcdOptions.PASSWORD, EtcdOptions.CERTIFICATES)) {
                Optional.ofNullable(file.get(option)).ifPresent(value -> words.addAll(List.of(option, value)));
            }
        }
        System.out.println("Run this command on each other host. Keep it secret: its key gives access to all volumes.");
        System.out.println("  lockstep cluster join "
                + words.stream().map(OptionFile::quote).collect(Collectors.joining(" ")));
        if (!isManaged && (certificates != null || file.get(EtcdOptions.PASSWORD) != null)) {
            System.out.println(
                    "The files that it names must exist there, and the user lockstep must be able to read them.");
        }
    }

    static String require(ServerConfig file, String option) throws IOException {
        String value = file.get(option);
        if (value == null) {
            throw new IOException("%s has no '%s' line; add one".formatted(file, option.substring(2)));
        }
        return value;
    }
}
