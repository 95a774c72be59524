package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The arbiter of a volume with members: its membership record at `lockstep/PAIR/members`, which changes only by
/// compare-and-swap. Thread-safe.
public final class MembershipStore extends MembershipKeys {
    private final ArbiterClient client;
    private final SharedEtcd shared;

    public MembershipStore(ArbiterClient client) {
        this.client = client;
        shared = client.shared;
    }

    @Override
    protected JsonNode read(ObjectNode range) throws IOException, InterruptedException {
        if (shared.isShared()) {
            // In a failover the watch lags behind, and every volume reads its record.
            client.ping();
            return shared.transactions.read(range);
        }
        Etcd.Observed observed = shared.etcd.read(range);
        ArbiterClient.requireNoAlarm(ArbiterClient.alarm(observed));
        return observed.response();
    }

    @Override
    protected JsonNode transact(Nonce volume, ObjectNode transaction) throws IOException, InterruptedException {
        return shared.transactions.run(volume, transaction);
    }

    /// Returns the record that a watch shows, if it is the known one or a later version, so that it need not be read.
    /// The answer may be slightly out of date.
    ///
    /// @throws IOException if etcd could not store a change now
    public Optional<Membership> watched(Nonce volume, Membership known) throws IOException, InterruptedException {
        client.ping();
        return shared.watched(volume).filter(it -> it.equals(known) || it.version() > known.version());
    }
}
