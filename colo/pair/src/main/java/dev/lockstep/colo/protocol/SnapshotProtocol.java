package dev.lockstep.colo.protocol;

import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The part of the [LinkProtocol] that only the members of a volume with snapshots use.
final class SnapshotProtocol {
    private static final String ANNOUNCE = "colo-store-membership";
    private static final String TAKE = "colo-snapshot-phase";
    private static final String ANCHOR = "colo-cut-anchor";
    private static final String LIST = "colo-query-snapshots";

    private SnapshotProtocol() {}

    private record Announce(
            @Argument("The current session.") String session,
            @Argument("The membership record.") String membership) {}

    private record Take(
            @Argument("The current session.") String session,
            @Argument("The number of the attempt.") long attempt,
            @Argument("The phase to run.") SnapshotPhase phase,
            @Argument("The snapshot.") String id,

            @Argument("For a hidden boundary, the member that copies snapshots.") @Nullable
            String anchorFor) {}

    private record Anchor(
            @Argument("The new boundary.") String id,
            @Argument("The member that lacks snapshots.") String member,
            @Argument("The member that has them.") String holder) {}

    static List<Command<?>> commands(LinkProtocol.Receiver node) {
        return List.of(
                new Command<>(
                        ANNOUNCE,
                        "Between members: stores the membership record before the first snapshot, and around a revert.",
                        Announce.class,
                        it -> LinkProtocol.call(
                                node,
                                new Message.Announce(Nonce.parse(it.session()), Membership.parse(it.membership())))),
                new Command<>(
                        TAKE,
                        "Between members: runs one phase of a snapshot.",
                        Take.class,
                        it -> LinkProtocol.call(
                                node,
                                new Message.TakeSnapshot(
                                        Nonce.parse(it.session()),
                                        it.attempt(),
                                        it.phase(),
                                        Nonce.parse(it.id()),
                                        Optional.ofNullable(it.anchorFor())))),
                new Command<>(
                        ANCHOR,
                        "Between members: has the primary cut a hidden boundary on two members.",
                        Anchor.class,
                        it -> LinkProtocol.call(
                                node, new Message.CutAnchor(Nonce.parse(it.id()), it.member(), it.holder()))),
                Command.query(
                        LIST,
                        "Between members: returns the snapshots that this member can supply.",
                        _ -> LinkProtocol.call(node, new Message.ListSnapshots())));
    }

    static LinkProtocol.Call encode(Message.AboutSnapshots request) {
        return switch (request) {
            case Message.Announce it ->
                new LinkProtocol.Call(
                        ANNOUNCE,
                        LinkProtocol.tick(it.session())
                                .put("membership", it.membership().format()));
            case Message.TakeSnapshot it -> {
                ObjectNode arguments = LinkProtocol.tick(it.session())
                        .put("attempt", it.attempt())
                        .put("phase", it.phase().name().toLowerCase(Locale.ROOT))
                        .put("id", it.id().toString());
                it.anchorFor().ifPresent(member -> arguments.put("anchor-for", member));
                yield new LinkProtocol.Call(TAKE, arguments);
            }
            case Message.CutAnchor it ->
                new LinkProtocol.Call(
                        ANCHOR,
                        Json.object()
                                .put("id", it.id().toString())
                                .put("member", it.member())
                                .put("holder", it.holder()));
            case Message.ListSnapshots _ -> new LinkProtocol.Call(LIST, Json.object());
        };
    }

    static ObjectNode encode(Message.SnapshotList reply) {
        ObjectNode json = Json.object();
        ArrayNode ids = json.putArray("ids");
        reply.ids().forEach(id -> ids.add(id.toString()));
        reply.anchor().ifPresent(id -> json.put("anchor", id.toString()));
        return json;
    }

    static Message.SnapshotList list(JsonNode json) throws QmpException {
        try {
            List<Nonce> ids = new ArrayList<>();
            LinkJson.member(json, "ids").forEach(id -> ids.add(Nonce.parse(id.asString())));
            return new Message.SnapshotList(
                    List.copyOf(ids),
                    Optional.ofNullable(json.path("anchor").stringValue(null)).map(Nonce::parse));
        } catch (IllegalArgumentException | JacksonException e) {
            throw new QmpException("invalid snapshot ID: " + e.getMessage());
        }
    }
}
