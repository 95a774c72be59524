package dev.lockstep.cluster.call;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.HostLink;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;

/// The connections that a host or a command opens.
public interface Network {
    /// Connects to a monitor or a control socket.
    Connection connect(Address monitor, Duration timeout) throws IOException, InterruptedException;

    /// Opens an NBD export.
    BlockDevice open(RemoteOptions export) throws IOException;

    /// Whether the volumes' shared link to another host's monitor has stopped answering. It does not block.
    boolean isFailing(Address monitor);

    /// Returns the real network.
    static Network of(PairTls tls) {
        return new Network() {
            @Override
            public Connection connect(Address monitor, Duration timeout) throws IOException, InterruptedException {
                return Connection.over(
                        QmpClient.connect(monitor, timeout, tls.client(monitor), new QmpClient.Listener() {}));
            }

            @Override
            public BlockDevice open(RemoteOptions export) throws IOException {
                return RemoteDevice.open(export);
            }

            @Override
            public boolean isFailing(Address monitor) {
                return HostLink.isFailing(monitor, tls);
            }
        };
    }
}
