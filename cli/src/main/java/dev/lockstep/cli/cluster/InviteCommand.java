package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.JoinToken;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep cluster invite`.
@Command(
        name = "invite",
        description = {
            "Print the command with which another host joins this host's cluster.",
            "",
            "The command contains a token, for which any number of hosts receive the cluster's key until it expires. `cluster rotate-key` ends all tokens."
                    + " Run it in bash or zsh, which pass the token on standard input, so that no process list shows it."
        },
        footer = {"", "Example:", "  lockstep cluster invite --valid-for 10m"})
final class InviteCommand implements Callable<Integer> {
    static final Duration VALIDITY_DEFAULT = Duration.ofHours(1);

    private static final Duration VALIDITY_MAX = Duration.ofDays(365);

    @Option(
            names = "--valid-for",
            paramLabel = "TIME",
            converter = Converters.Interval.class,
            description = "How long the token is valid, in seconds or with the unit m, h or d. Default: 1h.")
    private @Nullable Duration validity;

    @Option(names = "--key", description = "Print the permanent key instead of a token.")
    private boolean printsKey;

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (validity != null && printsKey) {
            throw new UsageError("the key does not expire; pass either --valid-for or --key");
        }
        if (validity != null && (validity.toSeconds() < 1 || validity.compareTo(VALIDITY_MAX) > 0)) {
            throw new UsageError("--valid-for must be between 1 second and %dd".formatted(VALIDITY_MAX.toDays()));
        }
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
        Optional<ManagedEtcd> etcd = members.isEmpty() ? savedMembers(file) : Optional.of(ManagedEtcd.of(members));
        print(file, etcd, printsKey ? null : Objects.requireNonNullElse(validity, VALIDITY_DEFAULT));
        return 0;
    }

    /// Returns the members of a managed etcd as this host's service last knew them; empty if the pool has no catalog.
    /// The configuration alone does not follow the other hosts' changes.
    static Optional<ManagedEtcd> savedMembers(ServerConfig file) throws IOException, InterruptedException {
        if (!EtcdOptions.isManaged(file)) {
            return Optional.empty();
        }
        HostConfig config = ServeCommand.parse(List.of(OptionFile.OPTION, file.toString()));
        Catalog saved = ClusterSetup.savedCatalog(config, Storage.of(config.name(), SystemServices.driveList(config)));
        if (saved.version() == 0) {
            return Optional.empty();
        }
        // Until `cluster set-address` has completed, the catalog may have this host's former address.
        return Optional.of(EtcdMembers.published(saved)
                .filter(_ -> config.formerAddresses().isEmpty())
                .map(it ->
                        new ManagedEtcd(it.stream().map(Address.Tcp.class::cast).toList()))
                .orElse(configuredMembers(file)));
    }

    private static ManagedEtcd configuredMembers(ServerConfig file) throws IOException {
        return EtcdOptions.parseHosts(file.require(EtcdOptions.URL).replaceFirst("^etcd://", ""));
    }

    /// @param etcd the present members of a managed etcd; empty to print the configured ones
    /// @param validity that of the token; null to print the key
    static void print(ServerConfig file, Optional<ManagedEtcd> etcd, @Nullable Duration validity) throws IOException {
        KeyRing ring = KeyRing.read(Path.of(file.require("--tls-psk")));
        if (ring.other() != null) {
            throw new IOException("cannot invite a host: the cluster's key is being replaced; complete that with"
                    + " `lockstep cluster rotate-key`");
        }
        ClusterKey key = ring.current();
        JoinToken token =
                validity == null ? null : JoinToken.issue(key, Instant.now().plus(validity));
        List<String> words = new ArrayList<>();
        String certificates = file.get(EtcdOptions.CERTIFICATES);
        boolean isManaged = EtcdOptions.isManaged(file);
        if (isManaged) {
            words.addAll(
                    List.of("--etcd-hosts", etcd.orElse(configuredMembers(file)).hosts()));
        } else {
            for (String option : List.of(EtcdOptions.URL, EtcdOptions.PASSWORD, EtcdOptions.CERTIFICATES)) {
                Optional.ofNullable(file.get(option)).ifPresent(value -> words.addAll(List.of(option, value)));
            }
        }
        System.out.println(
                token == null
                        ? "Run this command on each other host. Keep it secret: its key gives access to all volumes."
                        : "Run this command on each other host. Keep it secret: until %s, its token gives access to all volumes."
                                .formatted(token.expiry()));
        System.out.printf(
                "  lockstep cluster join %s --key %s%s %s%n",
                ShellWords.quoted(file.require("--monitor")),
                JoinCommand.HERE_STRING,
                token == null ? key.hex() : token.text(),
                words.stream().map(ShellWords::quoted).collect(Collectors.joining(" ")));
        if (!isManaged && (certificates != null || file.get(EtcdOptions.PASSWORD) != null)) {
            System.out.println(
                    "The files that it names must exist there, and the user lockstep must be able to read them.");
        }
    }
}
