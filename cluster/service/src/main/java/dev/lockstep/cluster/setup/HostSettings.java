package dev.lockstep.cluster.setup;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The settings that a [HostSetup] gives to this host. The implementation knows the syntax of the configuration file.
public interface HostSettings {
    String name();

    /// Returns the host's IP address and first port.
    Address.Tcp self();

    /// Returns null if the cluster uses an existing etcd.
    @Nullable
    ManagedEtcd managed();

    /// Returns the directory of the configuration file and the keys.
    Path directory();

    Path configFile();

    String configText();

    /// Returns the configuration as the service reads it. The key file must exist.
    HostConfig config() throws IOException;

    /// Returns a setting in which the existing configuration file differs, as that file has it.
    ///
    /// @param joins whether the settings are those of an invitation
    Optional<String> findConflict(boolean joins) throws IOException;

    /// Connects to the host's service.
    ClusterClient connect() throws IOException, InterruptedException;

    /// Returns whether the host runs as the packaged systemd service.
    default boolean isService() {
        return SystemServices.manages(directory());
    }

    /// Returns this host's entry in `--etcd-hosts`.
    default Optional<Address.Tcp> etcdMember() {
        return Optional.ofNullable(managed()).flatMap(etcd -> etcd.memberAt(self().host()));
    }

    default Address.Tcp monitor() {
        return new Address.Tcp(self().host(), self().port() + 1);
    }
}
