package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.EtcdMember;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep cluster join`.
@Command(
        name = "join",
        description = {
            "Add this host to a cluster.",
            "",
            "Run the command that `cluster init` or `cluster invite` has printed, as root. It tests the key against HOST, and then sets this host up"
                    + " as `cluster init` does."
        },
        footer = {
            "",
            "Example:",
            "  lockstep cluster join 10.0.0.11:10901 --key - --etcd-hosts 10.0.0.11,10.0.0.12,10.0.0.13"
        })
final class JoinCommand implements Callable<Integer> {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final int KEY_INPUT_BYTES_MAX = 4096;

    @Parameters(
            index = "0",
            paramLabel = "HOST",
            description = "The monitor of a running host of the cluster, as IP[:PORT].")
    private String other = "";

    @Option(
            names = "--key",
            required = true,
            paramLabel = "KEY",
            description =
                    "The cluster's key, or - to read it from standard input, which keeps it out of the process list.")
    private String keyText = "";

    @Mixin
    private SetupOptions options = new SetupOptions();

    @Override
    public Integer call() throws IOException, InterruptedException {
        Address.Tcp monitor = HostAddress.parse("HOST", other, SetupOptions.PORT_DEFAULT + 1);
        ClusterKey key = ClusterKey.parse(
                keyText.equals("-")
                        ? TextFile.decode("standard input", System.in.readNBytes(KEY_INPUT_BYTES_MAX))
                                .text()
                        : keyText);
        SetupOptions.Host host = options.host(monitor);
        HostSetup setup;
        String inviter;
        try (ClusterClient client = connect(monitor, key)) {
            ClusterStatus status = client.status();
            checkName(host, status);
            inviter = status.host();
            setup = new HostSetup(host, status.fault() != null || awaitsMember(client, host));
        }
        setup.run(key);
        setup.report(false, Optional.of(inviter));
        return 0;
    }

    /// Returns whether etcd has a member on this host that has never started. A reinstalled host needs a new one.
    private static boolean awaitsMember(ClusterClient client, SetupOptions.Host host)
            throws IOException, InterruptedException {
        return host.etcdMember().isPresent()
                && client.etcdMembers().stream()
                        .anyMatch(member -> member.state() == EtcdMember.State.NEW
                                && member.host().equals(host.self().host()));
    }

    private static ClusterClient connect(Address.Tcp monitor, ClusterKey key) throws IOException, InterruptedException {
        try {
            QmpClient client = QmpClient.connect(
                    monitor, TIMEOUT, ClientTls.required(key.clientCredentials()), new QmpClient.Listener() {});
            return new ClusterClient(
                    (command, arguments) -> client.execute(command, arguments, TIMEOUT), client::close);
        } catch (IOException e) {
            boolean isRejected = Stream.<Throwable>iterate(e, Objects::nonNull, Throwable::getCause)
                            .anyMatch(SSLException.class::isInstance)
                    || Failure.sentence(e).contains("TLS");
            throw new IOException(
                    isRejected
                            ? "cannot join: %s rejected the key. Run `lockstep cluster invite` on that host, and copy the whole command"
                                    .formatted(monitor)
                            : "cannot join: %s. Check that the service runs on that host, and that a firewall allows the port"
                                    .formatted(Failure.sentence(e)),
                    e);
        }
    }

    /// Rejects a name that is taken. Before etcd has a quorum, the other host knows only its own.
    private static void checkName(SetupOptions.Host host, ClusterStatus status) throws IOException {
        boolean isTaken = status.hosts().stream()
                .filter(each -> each.name().equals(host.name()))
                .findFirst()
                .map(each -> !each.monitor().equals(host.monitor().toString()))
                .orElse(status.host().equals(host.name()));
        if (isTaken) {
            throw new IOException(
                    "cannot join: another host of the cluster is named '%s'; pass --name".formatted(host.name()));
        }
    }
}
