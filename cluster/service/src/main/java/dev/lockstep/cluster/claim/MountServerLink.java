package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;

/// The way from a host's service to its mount server.
public interface MountServerLink {
    /// The name of the socket on which the mount server accepts the service.
    String SOCKET = "service.mon";

    /// The name of the directory that has the state of the devices. A stop that leaves none removes it.
    String DEVICES = "devices";

    /// The failure of a device whose mount server has ended.
    String STOPPED = "the mount server has stopped";

    /// The mount server's directory in an installed package. Unlike the service's directory, it belongs to root.
    Path SYSTEM_DIRECTORY = Path.of("/run/lockstep-mounts");

    /// Returns a new connection; empty if it is certain that no mount server is running.
    Optional<Connection> connect() throws IOException, InterruptedException;

    /// Whether the mount server, which is not running, may have ended with volumes attached since the host's boot.
    default boolean hasLeftDevices() {
        return false;
    }

    /// Returns the mount server's directory on the host that has this NBD socket.
    static Path directory(Path export) {
        return export.startsWith("/run/lockstep") ? SYSTEM_DIRECTORY : Path.of(export + ".mounts");
    }

    /// Returns the link of a real host.
    static MountServerLink of(Address export, Network network) {
        return export instanceof Address.Unix(Path path)
                ? at(directory(path).resolve(SOCKET), network)
                : Optional::empty;
    }

    /// Returns a link to one of a mount server's sockets.
    static MountServerLink at(Path socket, Network network) {
        return new MountServerLink() {
            @Override
            public boolean hasLeftDevices() {
                return Files.exists(socket.resolveSibling(DEVICES));
            }

            @Override
            public Optional<Connection> connect() throws IOException, InterruptedException {
                try {
                    return Optional.of(network.connect(new Address.Unix(socket), Call.TIMEOUT));
                } catch (IOException e) {
                    if (Files.notExists(socket)
                            || e instanceof ConnectException
                            || e.getCause() instanceof ConnectException) {
                        return Optional.empty();
                    }
                    throw e;
                }
            }
        };
    }
}
