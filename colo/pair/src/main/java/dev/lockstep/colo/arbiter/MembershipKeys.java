package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Reads and replaces the membership records in etcd. A subclass sends the requests. Thread-safe.
public abstract class MembershipKeys {
    /// Returns the response to a linearizable range request.
    ///
    /// @throws IOException also if etcd could not store a change now
    protected abstract JsonNode read(ObjectNode range) throws IOException, InterruptedException;

    /// Returns the response to a transaction on the keys of a volume.
    protected abstract JsonNode transact(Nonce volume, ObjectNode transaction) throws IOException, InterruptedException;

    /// Reads the membership record of a volume.
    ///
    /// @throws IOException if etcd could not store a change now
    public Optional<Membership> membership(Nonce volume) throws IOException, InterruptedException {
        return PairKeys.parse(volume, read(PairKeys.range(volume))).membership();
    }

    /// Replaces the membership record of a volume if it equals `expected`. Repeating that is harmless.
    ///
    /// @return the record that is stored afterwards
    /// @throws IOException if the outcome is unknown
    public Optional<Membership> replace(Identity history, Optional<Membership> expected, Membership next)
            throws IOException, InterruptedException {
        String members = PairKeys.key(history.pair(), PairKeys.MEMBERS);
        String granted = PairKeys.key(history.pair(), PairKeys.GRANTED);
        ObjectNode transaction = Json.object();
        ArrayNode conditions = transaction.putArray("compare");
        ArrayNode changes = transaction.putArray("success");
        changes.addObject().putObject("requestPut").put("key", members).put("value", Etcd.encode(next.format()));
        if (expected.isPresent()) {
            conditions
                    .addObject()
                    .put("target", "VALUE")
                    .put("key", members)
                    .put("value", Etcd.encode(expected.get().format()));
        } else {
            PairKeys keys = PairKeys.parse(history.pair(), read(PairKeys.range(history.pair())));
            if (next.version() == 1 && !Claim.allowsMembers(history, keys.grant())) {
                return keys.membership();
            }
            conditions.addObject().put("target", "VERSION").put("key", members).put("version", 0);
            conditions.addObject().put("target", "MOD").put("key", granted).put("modRevision", keys.grantRevision());
            changes.addObject()
                    .putObject("requestPut")
                    .put("key", granted)
                    .put("value", PairKeys.encode(Claim.closingGrant(history)));
        }
        transaction.putArray("failure").addObject().set("requestRange", PairKeys.range(history.pair()));
        JsonNode response = transact(history.pair(), transaction);
        if (response.path("succeeded").asBoolean()) {
            return Optional.of(next);
        }
        JsonNode range = response.path("responses").path(0).path("response_range");
        // An incomplete response must not look like a missing record.
        return range.has("kvs") ? PairKeys.parse(history.pair(), range).membership() : membership(history.pair());
    }
}
