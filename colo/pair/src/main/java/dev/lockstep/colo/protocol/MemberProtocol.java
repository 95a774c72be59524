package dev.lockstep.colo.protocol;

import static dev.lockstep.colo.protocol.LinkJson.bool;
import static dev.lockstep.colo.protocol.LinkJson.integer;
import static dev.lockstep.colo.protocol.LinkJson.member;

import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The part of the [LinkProtocol] that only the members of a volume with a membership record use.
final class MemberProtocol {
    private static final String SWEEP = "colo-sweep-marks";
    private static final String HAND_OVER = "colo-hand-over";
    private static final String NAME = "colo-name-member";

    private static final String STOPPING = "colo-member-stopping";

    private MemberProtocol() {}

    /// The argument of `colo-join` for a member.
    record Admission(
            @Argument("The membership record that names the sender as the primary.")
            String membership,

            @Argument("The receiver's name.") String member,

            @Argument("The number of the primary's last sweep.")
            long sweep,

            @Argument("Whether the receiver has every acknowledged write.")
            boolean survivor,

            @Argument("Whether the receiver has restarted with every flushed write.") @Nullable
            Boolean restarted) {
        Message.Admission parse() {
            return new Message.Admission(
                    Membership.parse(membership), member, sweep, survivor, Boolean.TRUE.equals(restarted));
        }
    }

    private record Sweep(
            @Argument("The current session.") String session,
            @Argument("The number of the sweep.") long sweep) {}

    private record HandOver(
            @Argument("The membership record under which the sender has stopped serving.")
            String membership,

            @Argument("The members whose disks are equal to the sender's.")
            List<String> equal) {}

    private record Stopping(
            @Argument("The current session.") String session) {}

    private record Name(
            @Argument("The current session.") String session,
            @Argument("The receiver's name as a member.") String name) {}

    static List<Command<?>> commands(LinkProtocol.Receiver node) {
        return List.of(
                new Command<>(
                        SWEEP,
                        "Between members: clears the marks of regions that all members have.",
                        Sweep.class,
                        it -> LinkProtocol.call(node, new Message.SweepMarks(Nonce.parse(it.session()), it.sweep()))),
                new Command<>(
                        HAND_OVER,
                        "Between members: hands the primary role to a member that is in sync.",
                        HandOver.class,
                        it -> LinkProtocol.call(
                                node, new Message.HandOver(Membership.parse(it.membership()), Set.copyOf(it.equal())))),
                new Command<>(
                        STOPPING,
                        "Between members: has the primary clear the marks of idle regions before a member stops.",
                        Stopping.class,
                        it -> LinkProtocol.call(node, new Message.Stopping(Nonce.parse(it.session())))),
                new Command<>(
                        NAME,
                        "Between nodes: names the secondary of a pair that gets a membership record.",
                        Name.class,
                        it -> LinkProtocol.call(node, new Message.Name(Nonce.parse(it.session()), it.name()))));
    }

    static LinkProtocol.Call encode(Message.SweepMarks request) {
        return new LinkProtocol.Call(
                SWEEP,
                Json.object().put("session", request.session().toString()).put("sweep", request.sweep()));
    }

    static LinkProtocol.Call encode(Message.HandOver request) {
        ObjectNode arguments =
                Json.object().put("membership", request.membership().format());
        request.equal().forEach(arguments.putArray("equal")::add);
        return new LinkProtocol.Call(HAND_OVER, arguments);
    }

    static LinkProtocol.Call encode(Message.Name request) {
        return new LinkProtocol.Call(
                NAME, Json.object().put("session", request.session().toString()).put("name", request.name()));
    }

    static LinkProtocol.Call encode(Message.Stopping request) {
        return new LinkProtocol.Call(STOPPING, LinkProtocol.tick(request.session()));
    }

    static ObjectNode encode(Message.Admission admission) {
        return Json.object()
                .put("membership", admission.membership().format())
                .put("member", admission.member())
                .put("sweep", admission.sweep())
                .put("survivor", admission.survivor())
                .put("restarted", admission.restarted());
    }

    static ObjectNode encode(Message.View view) {
        ObjectNode json = Json.object()
                .put("name", view.enrolment().name())
                .put("hears-primary", view.hearsPrimary())
                .put("working", view.working())
                .put("sweep", view.sweep())
                .put("modified-ms", view.modifiedMillis());
        view.enrolment().membership().ifPresent(it -> json.put("membership", it.format()));
        return json;
    }

    static ObjectNode encode(Message.Named reply) {
        Member primary = reply.primary();
        return Json.object()
                .put("name", primary.name())
                .put("listen", primary.listen())
                .put("monitor", primary.monitor());
    }

    static Optional<Message.View> view(@Nullable JsonNode json) throws QmpException {
        if (json == null) {
            return Optional.empty();
        }
        try {
            Optional<Membership> membership = Optional.ofNullable(
                            json.path("membership").stringValue(null))
                    .map(Membership::parse);
            return Optional.of(new Message.View(
                    new Enrolment(member(json, "name").asString(), membership),
                    bool(json, "hears-primary"),
                    bool(json, "working"),
                    integer(json, "sweep"),
                    Math.max(0, json.path("modified-ms").asLong())));
        } catch (IllegalArgumentException | JacksonException e) {
            throw new QmpException("invalid membership record: " + e.getMessage());
        }
    }

    static Message.Named named(JsonNode json) throws QmpException {
        try {
            return new Message.Named(new Member(
                    member(json, "name").asString(),
                    member(json, "listen").asString(),
                    member(json, "monitor").asString()));
        } catch (IllegalArgumentException | JacksonException e) {
            throw new QmpException(String.valueOf(e.getMessage()));
        }
    }
}
