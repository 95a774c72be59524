package dev.lockstep.cluster.setup;

import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.JoinToken;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.keys.KeyCalls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsException;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The running host of a cluster through which another one joins.
public record Inviter(Address.Tcp monitor) {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    /// What the cluster knows about a host that joins.
    ///
    /// @param inviter the name of the host that has answered
    /// @param mayFoundEtcd false if etcd is running and does not await a member on that host
    /// @param isKnown whether that host is configured, and the cluster has it or has removed it
    /// @param isRemoved whether that host is configured, and the cluster has removed it
    public record Admission(String inviter, boolean mayFoundEtcd, boolean isKnown, boolean isRemoved) {}

    /// The inviter does not accept the key or the token.
    private static final class Rejection extends IOException {
        private static final long serialVersionUID = 1;

        Rejection(String message, IOException cause) {
            super(message, cause);
        }
    }

    /// Fetches the cluster's key.
    ///
    /// @param keyFile that of an earlier run, which lets the same command be repeated after its token has expired
    public ClusterKey redeem(JoinToken token, @Nullable Path keyFile) throws IOException, InterruptedException {
        String name =
                token.expiry().isAfter(Time.now()) ? "the token" : "the token, which expired at " + token.expiry();
        try (ClusterClient client = connect(token.clientCredentials(), name)) {
            return ClusterKey.parse(client.call(KeyCalls.REDEEM, new KeyCalls.Redeem(token.text()))
                    .key());
        } catch (QmpException e) {
            throw new IOException("cannot join: " + e.getMessage(), e);
        } catch (Rejection e) {
            if (keyFile == null) {
                throw e;
            }
            ClusterKey own = KeyRing.read(keyFile).current();
            connect(own.clientCredentials(), name).close();
            return own;
        }
    }

    /// Checks whether a host can join, without changing anything.
    ///
    /// @throws IOException if the key is rejected, or the name is taken
    public Admission admit(HostSettings host, ClusterKey key) throws IOException, InterruptedException {
        try (ClusterClient client = connect(key.clientCredentials(), "the key")) {
            ClusterStatus status = client.status();
            checkName(host, status);
            Optional<HostRecord> known = Files.exists(host.configFile()) ? findRecord(client, host) : Optional.empty();
            return new Admission(
                    status.host(),
                    status.fault() != null || status.hosts().isEmpty() || awaitsMember(client, host),
                    known.isPresent(),
                    known.filter(it -> it.mode() == HostRecord.Mode.REMOVED).isPresent());
        }
    }

    private static Optional<HostRecord> findRecord(ClusterClient client, HostSettings host)
            throws IOException, InterruptedException {
        Map<String, String> entries =
                client.call(HostCalls.CATALOG, Call.NOTHING).entries();
        return Optional.ofNullable(Catalog.of(entries).hosts().get(host.name()))
                .filter(it -> it.monitor().equals(host.monitor().toString()));
    }

    /// Returns whether etcd has a member on the host that has never started. A reinstalled host needs a new one.
    private static boolean awaitsMember(ClusterClient client, HostSettings host)
            throws IOException, InterruptedException {
        return host.etcdMember().isPresent()
                && client.etcdMembers().stream()
                        .anyMatch(member -> member.state() == EtcdMember.State.NEW
                                && member.host().equals(host.monitor().host()));
    }

    /// Rejects a name that is taken. Before etcd has a quorum, the inviter knows only its own.
    private static void checkName(HostSettings host, ClusterStatus status) throws IOException {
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

    /// @param name names the credentials in an error
    private ClusterClient connect(TlsCredentials credentials, String name) throws IOException, InterruptedException {
        try {
            QmpClient client =
                    QmpClient.connect(monitor, TIMEOUT, ClientTls.required(credentials), new QmpClient.Listener() {});
            return new ClusterClient(Connection.over(client, TIMEOUT));
        } catch (IOException e) {
            String cause = FileErrors.describe(e);
            if (TlsException.isCauseOf(e)) {
                throw new Rejection(
                        "cannot join: %s rejected %s. Run `lockstep cluster invite` on that host, and copy the whole command"
                                .formatted(monitor, name),
                        e);
            }
            throw new IOException(
                    "cannot join: %s. Check that the service runs on that host, and that a firewall allows the port. If its address has changed, run `lockstep cluster invite` there for a new command"
                            .formatted(cause),
                    e);
        }
    }
}
