package dev.lockstep.colo.arbiter;

import dev.lockstep.colo.machine.Claim.Grant;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Locale;
import java.util.Optional;
import java.util.stream.Stream;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The keys of one pair under `lockstep/PAIR/`, as one linearizable read returned them.
///
/// @param grant the value of `granted`: generation, epoch, role and node of the last claim granted. Earlier releases
///     omit and ignore the node
/// @param grantRevision the revision at which `granted` was last written; 0 if it is absent
/// @param lease the lease of `alive`, which exists while a primary renews it; 0 if it is absent
/// @param registered whether `registered` exists. It is never deleted, so its loss reveals lost keys
/// @param membership the value of `members`, which only a volume with members has

record PairKeys(
        Optional<Grant> grant, long grantRevision, long lease, boolean registered, Optional<Membership> membership) {
    static final String MEMBERS = "members";
    static final String GRANTED = "granted";
    static final String ALIVE = "alive";
    static final String REGISTERED = "registered";

    /// Returns the Base64 form of one of a pair's keys.
    static String key(Nonce pair, String name) {
        return Etcd.encode("lockstep/" + pair + "/" + name);
    }

    /// Returns the range request for all keys of a pair.
    static ObjectNode range(Nonce pair) {
        // '0' follows '/'.
        return Json.object().put("key", key(pair, "")).put("range_end", Etcd.encode("lockstep/" + pair + "0"));
    }

    /// Parses the response to [#range].
    static PairKeys parse(Nonce pair, JsonNode response) throws IOException {
        JsonNode granted = find(response, key(pair, GRANTED));
        JsonNode members = find(response, key(pair, MEMBERS));
        return new PairKeys(
                granted.isMissingNode() ? Optional.empty() : Optional.of(parseGrant(pair, granted.path("value"))),
                granted.path("mod_revision").asLong(),
                find(response, key(pair, ALIVE)).path("lease").asLong(),
                !find(response, key(pair, REGISTERED)).isMissingNode(),
                members.isMissingNode() ? Optional.empty() : Optional.of(parseMembership(pair, members.path("value"))));
    }

    private static Membership parseMembership(Nonce pair, JsonNode value) throws IOException {
        try {
            return Membership.parse(Etcd.decode(value));
        } catch (IllegalArgumentException | JacksonException e) {
            throw new IOException(
                    "etcd key lockstep/%s/%s is invalid (%s); delete it while all members run"
                            .formatted(pair, MEMBERS, e.getMessage()),
                    e);
        }
    }

    boolean isLeased() {
        return lease != 0;
    }

    /// Returns the Base64 value of `granted` for a grant.
    static String encode(Grant grant) {
        return Etcd.encode(grant.generation() + " " + grant.epoch() + " "
                + grant.role().name().toLowerCase(Locale.ROOT)
                + grant.node().map(it -> " " + it).orElse(""));
    }

    private static JsonNode find(JsonNode response, String key) {
        return response.path("kvs")
                .valueStream()
                .filter(entry -> entry.path("key").asString().equals(key))
                .findFirst()
                .orElseGet(() -> Json.object().path(key));
    }

    private static Grant parseGrant(Nonce pair, JsonNode value) throws IOException {
        String text = Etcd.decode(value);
        String[] words = text.split(" ", -1);
        try {
            return new Grant(
                    Nonce.parse(words[0]),
                    Long.parseLong(words[1]),
                    Role.valueOf(words[2].toUpperCase(Locale.ROOT)),
                    Stream.of(words).skip(3).findFirst().map(Nonce::parse));
        } catch (IllegalArgumentException | IndexOutOfBoundsException e) {
            throw new IOException(
                    "etcd key lockstep/%s/%s has the invalid value '%s'; delete it while the pair is in sync"
                            .formatted(pair, GRANTED, text),
                    e);
        }
    }
}
