package dev.lockstep.cli.common;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The host of a cluster that a command connects to. The default is this host.
public final class ClusterOption extends MonitorClientOptions {
    /// Returns the path of this host's configuration, which may not exist.
    public static Path defaultFile() {
        return ServerConfig.directory().resolve("cluster.host").toAbsolutePath().normalize();
    }

    /// Reads this host's configuration.
    public static ServerConfig readDefault() throws IOException {
        if (Files.notExists(defaultFile())) {
            throw new IOException(("this host is not in a cluster: %s does not exist. Run `lockstep cluster init` or"
                            + " `lockstep cluster join`, or pass --config FILE")
                    .formatted(defaultFile()));
        }
        return ServerConfig.read(defaultFile());
    }

    @Override
    public @Nullable ServerConfig config() throws IOException {
        ServerConfig given = super.config();
        return given != null || (isGiven() && Files.notExists(defaultFile())) ? given : readDefault();
    }

    /// Returns the monitor's address, or for the configured host its Unix socket, which needs no TLS handshake.
    @Override
    public Address address() throws IOException {
        Address monitor = super.address();
        ServerConfig file = config();
        String control = file == null || !monitor.equals(file.monitor()) ? null : file.get("--control");
        try {
            return control == null ? monitor : Address.parse(control);
        } catch (IllegalArgumentException e) {
            throw new IOException("%s: control = %s: %s".formatted(file, control, e.getMessage()), e);
        }
    }

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        throw new UsageError("%s has no 'monitor' line; add one and restart the service".formatted(file));
    }

    /// Connects to the host's service.
    public ClusterClient client() throws IOException, InterruptedException {
        Address address = address();
        try {
            return new ClusterClient(Connection.over(connect()));
        } catch (IOException e) {
            if (address instanceof Address.Unix) {
                throw new IOException(
                        Failure.sentence(e)
                                + "; run the command as root, and check `systemctl status lockstep@cluster`",
                        e);
            }
            throw e;
        }
    }
}
