package dev.lockstep.colo.actor;

import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.arbiter.Fence.Finding;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.net.ConnectException;
import java.net.Socket;
import java.time.Duration;
import java.util.Optional;
import java.util.function.Supplier;

/// Distinguishes a lost host from a node that is being restarted, by connecting to the peer's monitor.
///
/// @param primary supplies the node that is to be fenced
public record PeerProbe(Supplier<Optional<Peer>> primary) implements Fence.Probe {
    /// Allows for one lost SYN.
    private static final int HOST_TIMEOUT_MILLIS = 1500;

    private static final Duration NODE_TIMEOUT = Duration.ofSeconds(5);

    @Override
    public Finding examine() throws InterruptedException {
        Peer peer = primary.get().orElseThrow();
        if (peer.monitor() instanceof Address.Tcp address) {
            try (Socket socket = new Socket()) {
                socket.connect(address.socketAddress(), HOST_TIMEOUT_MILLIS);
            } catch (ConnectException _) {
                return Finding.NO_NODE;
            } catch (IOException _) {
                return Finding.NO_HOST;
            }
        }
        try (QmpClient monitor = peer.connect(NODE_TIMEOUT, new QmpClient.Listener() {})) {
            String role = monitor.execute("colo-status", Json.object(), NODE_TIMEOUT)
                    .path("role")
                    .asString();
            return role.equals("secondary") ? Finding.SECONDARY : Finding.PRIMARY;
        } catch (IOException _) {
            return Finding.NO_NODE;
        }
    }
}
