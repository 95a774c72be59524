package dev.lockstep.colo.arbiter;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Claim.Grant;
import dev.lockstep.colo.machine.Claim.Terms;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;

/// One node's connection to etcd, for both protocols. Thread-safe.
///
/// @hidden
public final class ArbiterClient implements AutoCloseable {
    final SharedEtcd shared;
    private final AtomicBoolean closed = new AtomicBoolean();

    /// Creates a client. It connects at the first request.
    ///
    /// @throws IOException if the certificates cannot be read or used
    public ArbiterClient(ArbiterOptions options) throws IOException {
        shared = SharedEtcd.acquire(options);
    }

    /// Checks that etcd is reachable.
    public void ping() throws IOException, InterruptedException {
        if (shared.isShared()) {
            shared.requireHealth(() -> requireNoAlarm(alarm(readPrefix())));
        } else {
            Etcd.Observed _ = readPrefix();
        }
    }

    private Etcd.Observed readPrefix() throws IOException, InterruptedException {
        return shared.etcd.read(Json.object().put("key", Etcd.encode("lockstep/")));
    }

    static Optional<String> alarm(Etcd.Observed observed) {
        return observed.status()
                .path("errors")
                .valueStream()
                .map(JsonNode::asText)
                .filter(error -> error.contains("alarm:"))
                .map(error -> error.substring(error.indexOf("alarm:") + "alarm:".length())
                        .strip())
                .findFirst();
    }

    static void requireNoAlarm(Optional<String> alarm) throws IOException {
        if (alarm.isPresent()) {
            throw new IOException(
                    "etcd rejects writes because of the alarm %s (see `etcdctl alarm list`)".formatted(alarm.get()));
        }
    }

    @Override
    public void close() {
        if (!closed.getAndSet(true)) {
            shared.release();
        }
    }
}
