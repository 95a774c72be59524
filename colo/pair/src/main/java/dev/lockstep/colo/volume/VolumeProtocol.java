package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.protocol.LinkJson;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The monitor commands with which another host finds the primary and acquires the volume. The data then
/// travels over NBD, to the exports `PAIR/TOKEN/DISK` of the primary's `--listen` address.
public final class VolumeProtocol {
    static final String QUERY = "colo-query-volume";
    static final String ACQUIRE = "colo-acquire-volume";

    /// How long a host counts as having clients after its last query.
    private static final long CLIENTS_NANOS = TimeUnit.SECONDS.toNanos(2);

    /// Bounds the candidates that a peer can name.
    private static final int MEMBERS_MAX = 16;

    /// What a primary offers.
    ///
    /// @param token names the exports for reads; it changes with the generation, and when the disks are resized
    /// @param writeToken names the exports of the open write channel, if another host has it
    /// @param revertedAt changes with each revert to a snapshot
    record Offer(
            Nonce token,
            Optional<Nonce> writeToken,
            Identity identity,
            Optional<Ownership> owner,
            List<VolumeDisk.Description> disks,
            long revertedAt) {}

    /// The members that a node knows.
    record Members(long version, List<Member> members) {}

    private record Reply(@Nullable Offer offer, Optional<Membership> membership, JsonNode json) {}

    private record Query(
            @Argument("Whether the host that asks has clients.")
            boolean clients,

            @Argument("Whether a node that does not serve waits up to 200 ms for that to change before it replies.")
            boolean await) {}

    private record Acquire(
            @Argument("The `token` from `colo-query-volume`.")
            String token,

            @Argument("The client group that wants to write.")
            String group,

            @Argument("The term in which the group has been the owner, or 0.")
            long term,

            @Argument("The group's host. It must be listed if the volume restricts its writers.") @Nullable
            String host) {}

    private final String pair;
    private final Supplier<@Nullable PrimaryVolume> primary;
    private final Supplier<Optional<Membership>> membership;
    private final Notifier changed = new Notifier();

    /// The last reply to a query, which every other host repeats at each tick.
    private volatile @Nullable Reply lastReply;

    private volatile long clientsSeenNanos = System.nanoTime() - CLIENTS_NANOS;

    /// @param primary supplies the node's volume, or null while the node is not a serving primary
    public VolumeProtocol(
            String pair, Supplier<@Nullable PrimaryVolume> primary, Supplier<Optional<Membership>> membership) {
        this.membership = membership;
        this.pair = pair;
        this.primary = primary;
    }

    /// Whether another host that has clients is watching this node.
    public boolean hasRemoteClients() {
        return System.nanoTime() - clientsSeenNanos < CLIENTS_NANOS;
    }

    /// Wakes the queries that wait for this node to serve.
    public void stateChanged() {
        changed.signal();
    }

    public List<Command<?>> commands() {
        return List.of(
                new Command<>(
                        QUERY,
                        "Between hosts: returns whether this node serves the volume, and the names of its exports.",
                        Query.class,
                        this::query),
                new Command<>(
                        ACQUIRE,
                        "Between hosts: makes a client group the only writer, and returns the name of its exports.",
                        Acquire.class,
                        this::acquire));
    }

    private JsonNode query(Query query) {
        if (query.clients()) {
            clientsSeenNanos = System.nanoTime();
        }
        if (query.await()) {
            boolean _ = changed.awaitUninterruptibly(() -> offer() != null, Timing.TICK_NANOS);
        }
        Offer offer = offer();
        Optional<Membership> record = membership.get();
        Reply reply = lastReply;
        if (reply == null
                || !Objects.equals(reply.offer(), offer)
                || !reply.membership().equals(record)) {
            reply = new Reply(offer, record, encode(offer, record));
            lastReply = reply;
        }
        return reply.json();
    }

    private JsonNode encode(@Nullable Offer offer, Optional<Membership> known) {
        ObjectNode json = Json.object().put("pair", pair).put("serving", offer != null);
        known.ifPresent(record -> {
            ArrayNode members = json.put("members-version", record.version()).putArray("members");
            record.members()
                    .forEach(it -> members.addObject()
                            .put("name", it.name())
                            .put("listen", it.listen())
                            .put("monitor", it.monitor()));
        });
        if (offer != null) {
            json.put("token", offer.token().toString()).set("identity", LinkJson.encode(offer.identity()));
            // The previous release sends its `host` only if it reads this member.
            json.put("checks-hosts", true).put("reverted-at", offer.revertedAt());
            offer.writeToken().ifPresent(token -> json.put("write-token", token.toString()));
            offer.owner().ifPresent(owner -> json.set("owner", LinkJson.encode(owner)));
            ArrayNode disks = json.putArray("disks");
            offer.disks()
                    .forEach(disk -> disks.addObject()
                            .put("name", disk.name())
                            .put("size", disk.sizeBytes())
                            .put("block-size", disk.preferredBlockBytes()));
        }
        return json;
    }

    private @Nullable Offer offer() {
        PrimaryVolume volume = primary.get();
        return volume == null ? null : volume.offer();
    }

    private JsonNode acquire(Acquire request) throws IOException {
        PrimaryVolume volume = primary.get();
        Offer offer = volume == null ? null : volume.offer();
        if (volume == null || offer == null || !offer.token().equals(Nonce.parse(request.token()))) {
            throw new QmpException("this node does not serve the volume under that token");
        }
        try {
            PrimaryVolume.Opened opened = volume.open(
                    Objects.requireNonNullElse(request.host(), ""), Nonce.parse(request.group()), request.term(), true);
            if (!offer.token().equals(volume.token())) {
                throw new QmpException("the primary has begun another generation");
            }
            return Json.object().put("term", opened.writer().term()).put("write-token", String.valueOf(opened.token()));
        } catch (BlockException e) {
            if (e.kind() == BlockException.Kind.DENIED) {
                return Json.object().put("revoked", true);
            }
            if (e.kind() == BlockException.Kind.READ_ONLY) {
                return Json.object().put("revoked", true).put("fenced", true);
            }
            throw e;
        }
    }

    /// Returns the arguments of `colo-query-volume`.
    static ObjectNode query(boolean clients, boolean await) {
        return Json.object().put("clients", clients).put("await", await);
    }

    /// Reads the members from the return value of `colo-query-volume`; empty for a pair.
    static Optional<Members> decodeMembers(JsonNode json) throws QmpException {
        if (!json.has("members")) {
            return Optional.empty();
        }
        List<Member> members = new ArrayList<>();
        for (JsonNode it : json.get("members")) {
            members.add(new Member(
                    LinkJson.member(it, "name").asString(),
                    LinkJson.member(it, "listen").asString(),
                    LinkJson.member(it, "monitor").asString()));
        }
        if (members.size() > MEMBERS_MAX) {
            throw new QmpException("a volume cannot have %d members".formatted(members.size()));
        }
        return Optional.of(new Members(LinkJson.integer(json, "members-version"), members));
    }

    /// Reads the return value of `colo-query-volume`; empty if the node does not serve.
    static Optional<Offer> decodeOffer(JsonNode json) throws QmpException {
        if (!json.path("serving").asBoolean()) {
            return Optional.empty();
        }
        List<VolumeDisk.Description> disks = new ArrayList<>();
        for (JsonNode disk : LinkJson.member(json, "disks")) {
            long size = LinkJson.integer(disk, "size");
            long block = LinkJson.integer(disk, "block-size");
            if (size < 0 || block < 1 || block > Integer.MAX_VALUE || Long.bitCount(block) != 1) {
                throw new QmpException("this disk is impossible: " + disk);
            }
            disks.add(new VolumeDisk.Description(LinkJson.member(disk, "name").asString(), size, (int) block));
        }
        return Optional.of(new Offer(
                LinkJson.nonce(json, "token"),
                json.has("write-token") ? Optional.of(LinkJson.nonce(json, "write-token")) : Optional.empty(),
                LinkJson.identity(LinkJson.member(json, "identity")),
                LinkJson.ownership(json.get("owner")),
                disks,
                json.path("reverted-at").asLong()));
    }
}
