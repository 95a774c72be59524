package dev.lockstep.colo.vm;

import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.vm.qemu.Qemu;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpTunnel;
import java.io.IOException;
import java.nio.channels.ByteChannel;
import java.time.Duration;
import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The requests of the primary's supervisor to the secondary's. Each uses a new connection to the peer's
/// monitor, under the pair's TLS. Thread-safe.
record PeerSupervisor(Peer peer, Duration timeout) {
    static final String STREAM = "vm-stream";

    /// The name of [#STREAM] that the previous release sends for a guest with writable flash.
    static final String FLASH_STREAM = "vm-stream-with-flash";

    static final String DISCARD = "vm-discard-standby";
    static final String POWER = "vm-set-power";
    static final String STATUS = "vm-status";

    /// The member of the reply to [#DISCARD] that says why the secondary cannot run a standby guest.
    static final String UNSUPPORTED = "unsupported";

    /// Has the secondary start a standby guest, and returns the migration stream to it.
    ///
    /// @param guest the result of [Guest#describe]
    ByteChannel openStream(ObjectNode guest) throws IOException {
        try {
            return QmpTunnel.open(peer.monitor(), peer.tls().client(peer.monitor()), STREAM, guest, Qemu.START_TIMEOUT);
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw new IOException("the secondary did not start a standby guest: " + e.description(), e);
            }
            throw new Unsupported("the secondary has no supervisor; run `lockstep vm` on both hosts");
        }
    }

    /// Returns when the secondary has no standby guest, and a failover keeps every acknowledged write.
    ///
    /// @return why the secondary cannot run a standby guest until its configuration changes
    Optional<String> discardStandby() throws IOException, InterruptedException {
        return Optional.ofNullable(
                execute(DISCARD, Json.object()).path(UNSUPPORTED).stringValue(null));
    }

    /// Sets whether the secondary boots the guest if it is promoted.
    void setPower(boolean on) throws IOException, InterruptedException {
        JsonNode _ = execute(POWER, Json.object().put("on", on));
    }

    /// Returns the peer's [VmStatus].
    JsonNode status() throws IOException, InterruptedException {
        return execute(STATUS, Json.object());
    }

    /// A peer without a supervisor has no guest, which satisfies every request.
    private JsonNode execute(String name, ObjectNode arguments) throws IOException, InterruptedException {
        try (QmpClient client = peer.connect(timeout, new QmpClient.Listener() {})) {
            return client.execute(name, arguments, timeout);
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw e;
            }
            return Json.object();
        }
    }
}
