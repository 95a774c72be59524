package dev.lockstep.colo.protocol;

import static dev.lockstep.colo.protocol.LinkJson.bool;
import static dev.lockstep.colo.protocol.LinkJson.constant;
import static dev.lockstep.colo.protocol.LinkJson.integer;
import static dev.lockstep.colo.protocol.LinkJson.label;
import static dev.lockstep.colo.protocol.LinkJson.member;
import static dev.lockstep.colo.protocol.LinkJson.nonce;

import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Carries the state machine's [Message]s: each request is a command of the peer's monitor, and each
/// reply is its return value.
///
/// Released nodes reject unknown arguments and ignore unknown members of a reply, so the protocol grows by
/// new commands and new members of replies. A refusal ends with its code in square brackets.
public final class LinkProtocol {
    /// The heartbeat command.
    public static final String TICK = "colo-tick";

    /// The command that precedes a switchover. It changes no state.
    public static final String PREPARE = "colo-prepare-take-over";

    /// The command that precedes a resize. It changes nothing within a disk.
    public static final String PREPARE_GROWTH = "colo-prepare-grow";

    /// The command with which a node compares its disks with an unproven peer's. It changes no state.
    public static final String QUERY_PIECE = "colo-query-checksums";

    private static final String QUERY_BLANK = "colo-query-blank";
    private static final String QUERY = "colo-query-identity";
    private static final String JOIN = "colo-join";
    private static final String CHECKPOINT = "colo-checkpoint";
    private static final String PEER_STALE = "colo-peer-stale";
    private static final String WILL_HOLD = "colo-will-hold";
    private static final String LEAVE = "colo-leave";
    private static final String TAKE_OVER = "colo-take-over";
    private static final String STAMP = "colo-stamp";
    private static final String SET_OWNER = "colo-set-owner";
    private static final String GROW = "colo-grow";

    private static final Pattern CODED = Pattern.compile("(.*) \\[([a-z-]+)]", Pattern.DOTALL);
    private static final long MILLI = 1_000_000;

    private LinkProtocol() {}

    /// A request as a monitor command.
    public record Call(String name, ObjectNode arguments) {}

    /// What both nodes of a pair must have in common.
    ///
    /// @param name the pair's name, followed by the names and sizes of its disks if they have names
    /// @param sizeBytes the size of all disks together
    public record Common(String name, long sizeBytes) {
        private static final Pattern DISK = Pattern.compile(" (\\S+):(\\d{1,18})");

        /// Returns the names of the pair and its disks.
        public String names() {
            return DISK.matcher(name).replaceAll(" $1");
        }

        /// Returns the size of each disk by its name, which is empty for a pair's only disk.
        public Map<String, Long> disks() {
            Map<String, Long> named = DISK.matcher(name)
                    .results()
                    .collect(Collectors.toMap(
                            disk -> disk.group(1), disk -> Long.valueOf(disk.group(2)), (first, _) -> first));
            return named.isEmpty() ? Map.of("", sizeBytes) : named;
        }
    }

    /// A range of an image, with the SHA-256 of each of its 4 KiB blocks.
    @SuppressWarnings("ArrayRecordComponent")
    public record Piece(long offset, int length, byte[] checksums) {}

    /// Reads the checksums of a node's images.
    public interface PieceReader {
        /// Returns the first piece of a range that may have data; an empty one at `end` if there is none.
        Piece read(String disk, long from, long end) throws IOException, InterruptedException;
    }

    /// The node that receives the requests.
    public interface Receiver {
        /// Passes a request to the state machine and waits for the reply.
        ///
        /// @throws IOException if it is rejected
        Message.Reply call(Message.Request request) throws IOException, InterruptedException;

        /// Opens the connections that this node needs as the primary.
        ///
        /// @throws IOException if it cannot reach its peer
        default void prepareTakeOver() throws IOException, InterruptedException {}

        /// Records a heartbeat, and returns whether it belongs to the current session.
        ///
        /// @param caller the heartbeat's connection, whose end shows that the primary or the link is gone
        boolean heard(Nonce session, @Nullable Caller caller);

        /// Returns how full the buffers are, if the node has any.
        Optional<BufferUse> buffers();

        /// Returns why this node cannot connect to its primary.
        default Optional<String> returnPathFault() {
            return Optional.empty();
        }

        /// Whether this node is about to stop, and is not promoted without force any more.
        default boolean isStopping() {
            return false;
        }

        /// Whether this node has requests for blocks that its primary must collect.
        default boolean wantsBlocks() {
            return false;
        }

        /// Receives the ID of a primary's arbiter, and returns that of this node's; empty if it has none.
        default String compareArbiter(String primary, String store) throws InterruptedException {
            return "";
        }

        /// Whether this node uses only the start of an image that is larger than the primary's disk.
        default boolean allowsSurplus() {
            return false;
        }

        /// Zeroes a piece of the range that a disk would gain with a size, and returns whether all of it is zeroed.
        default boolean prepareGrowth(String disk, long bytes) throws IOException {
            return true;
        }

        /// Reads a bounded part of the disks, and returns the names of those that it proves blank.
        default List<String> findBlankDisks() {
            return List.of();
        }

        /// Returns the names of the disks that [Message.Details#content] describes.
        default Set<String> unprovenDisks() {
            return Set.of();
        }

        /// See [PieceReader#read].
        default Piece readPiece(String disk, long from, long end) throws IOException {
            throw new QmpException("this node has no checksums");
        }

        Common common();
    }

    private record Join(
            @Argument("The new session.") String session,

            @Argument("The secondary's process, from `colo-query-identity`.")
            String incarnation,

            @Argument("How the disks become equal.") SyncMode sync,

            @Argument("Overwrite a secondary that has newer data.")
            boolean force,

            @Argument("The history that both nodes store.") WireIdentity identity,

            @Argument("The primary's record that it decided on.") @Nullable
            WireRecord before,

            @Argument("Only for a member of a volume with a membership record.")
            MemberProtocol.@Nullable Admission admission,

            @Argument("Take this smaller size instead of beginning the session.") @Nullable
            Size shrink) {}

    private record Size(
            @Argument("The disk's name; empty for the only one.")
            String disk,

            @Argument("The size in bytes.") long size) {}

    private record Range(
            @Argument("The disk's name; empty for the only one.")
            String disk,

            @Argument("The first byte.") long from,
            @Argument("The end of the range in bytes.") long end) {}

    private record WireIdentity(
            @Argument("The pair.") String pair,
            @Argument("The current generation.") String generation,

            @Argument("The earlier generations, newest first.")
            List<String> ancestors,

            @Argument("The number of the last checkpoint.") long epoch) {
        Identity parse() {
            return new Identity(
                    Nonce.parse(pair),
                    Nonce.parse(generation),
                    ancestors.stream().map(Nonce::parse).toList(),
                    epoch);
        }
    }

    private record WireRecord(
            @Argument("The stored role and disk state.") Standing standing,
            @Argument("The history that the disk holds.") WireIdentity identity,
            @Argument("False after a clean stop.") boolean open,

            @Argument("Whether a restart loses the checkpoint.")
            boolean volatileBuffers) {
        DurableRecord parse() {
            return new DurableRecord(standing, identity.parse(), open, volatileBuffers);
        }
    }

    private record InSession(
            @Argument("The current session.") String session,
            @Argument("The current generation.") String generation,
            @Argument("The number of the new checkpoint.") long epoch) {}

    private record Checkpoint(
            @Argument("The session that the primary has joined.")
            String session,

            @Argument("The current generation.") String generation,
            @Argument("The number of the new checkpoint.") long epoch,

            @Argument(value = "Commit only together with the memory of the standby guest.", otherwise = "false")
            boolean withMemory) {}

    private record PeerStale(
            @Argument("The history that the sender continues with.")
            WireIdentity identity) {}

    private record TakeOver(
            @Argument("The generation that the sender has stopped serving.")
            String generation,

            @Argument("The highest epoch that the receiver can have from the sender.")
            long epoch,

            @Argument("Whether the sender has left cleanly and waits to be joined.")
            boolean clean) {}

    private record Stamp(
            @Argument("The current session.") String session,
            @Argument("The number to store.") long stamp) {}

    private record SetOwner(
            @Argument("The current session.") String session,
            @Argument("The number of the ownership.") long term,
            @Argument("The client group that may write.") String group) {}

    private record Tick(@Argument("The current session.") String session) {}

    /// Returns the commands that a node offers to its peer.
    public static List<Command<?>> commands(Receiver node) {
        return Stream.of(sharedCommands(node), MemberProtocol.commands(node), SnapshotProtocol.commands(node))
                .flatMap(List::stream)
                .toList();
    }

    private static List<Command<?>> sharedCommands(Receiver node) {
        return List.of(
                Command.query(QUERY, "Between nodes: returns a secondary's record, mode and disk sizes.", _ -> {
                    Common ours = node.common();
                    ObjectNode known = call(node, Message.Query.BEFORE_JOIN);
                    node.unprovenDisks().forEach(known.putArray("unproven")::add);
                    return known.put("name", ours.name())
                            .put("size", ours.sizeBytes())
                            .put("shrinks", node.allowsSurplus());
                }),
                Command.query(
                        QUERY_BLANK,
                        "Between nodes: returns the names of the disks that hold only zeroes. Only earlier releases send it.",
                        _ -> Json.of(Map.of("blank", node.findBlankDisks()))),
                new Command<>(
                        QUERY_PIECE,
                        "Between nodes: returns the `offset`, the `length` and the `checksums` of the first data in a range.",
                        Range.class,
                        it -> encode(node.readPiece(it.disk(), it.from(), it.end()))),
                new Command<>(JOIN, "Between nodes: begins a session.", Join.class, (Command.Handler<Join>) it -> call(
                        node,
                        new Message.Join(
                                Nonce.parse(it.session()),
                                Nonce.parse(it.incarnation()),
                                Optional.ofNullable(it.before()).map(WireRecord::parse),
                                it.sync(),
                                it.force(),
                                it.identity().parse(),
                                Optional.ofNullable(it.admission()).map(MemberProtocol.Admission::parse),
                                Optional.ofNullable(it.shrink()).map(to -> new Message.Grow(to.disk(), to.size()))))),
                new Command<>(
                        PREPARE_GROWTH,
                        "Between nodes: zeroes a piece of the range that a disk is to gain, and returns whether it is `done`.",
                        Size.class,
                        it -> Json.object().put("done", node.prepareGrowth(it.disk(), it.size()))),
                new Command<>(
                        CHECKPOINT,
                        "Between nodes: commits a checkpoint.",
                        Checkpoint.class,
                        it -> call(
                                node,
                                new Message.Checkpoint(
                                        Nonce.parse(it.session()),
                                        Nonce.parse(it.generation()),
                                        it.epoch(),
                                        it.withMemory()))),
                new Command<>(
                        LEAVE,
                        "Between nodes: ends a session with a last checkpoint.",
                        InSession.class,
                        it -> call(
                                node,
                                new Message.Leave(
                                        Nonce.parse(it.session()), Nonce.parse(it.generation()), it.epoch()))),
                new Command<>(
                        PEER_STALE,
                        "Between nodes: reports that the sender has continued alone.",
                        PeerStale.class,
                        it -> call(node, new Message.PeerStale(it.identity().parse()))),
                new Command<>(
                        WILL_HOLD,
                        "Between nodes: reports that the primary holds its writes if the secondary falls silent.",
                        Tick.class,
                        it -> call(node, new Message.WillHold(Nonce.parse(it.session())))),
                ArbiterComparison.command(node),
                Command.query(PREPARE, "Between nodes: connects to the primary before a switchover.", _ -> {
                    node.prepareTakeOver();
                    return Json.object();
                }),
                new Command<>(
                        TAKE_OVER,
                        "Between nodes: hands the primary role to an up-to-date secondary.",
                        TakeOver.class,
                        it -> call(node, new Message.TakeOver(Nonce.parse(it.generation()), it.epoch(), it.clean()))),
                new Command<>(
                        SET_OWNER,
                        "Between nodes: replicates which host may write.",
                        SetOwner.class,
                        it -> call(
                                node,
                                new Message.SetOwner(
                                        Nonce.parse(it.session()), new Ownership(it.term(), Nonce.parse(it.group()))))),
                new Command<>(
                        STAMP,
                        "Between nodes: stores a number that shows how recent the disk is.",
                        Stamp.class,
                        it -> call(node, new Message.Stamp(Nonce.parse(it.session()), it.stamp()))),
                new Command<>(
                        TICK,
                        "Between nodes: the heartbeat. Returns how full the buffers are, and whether the secondary can connect back.",
                        Tick.class,
                        (it, caller) -> {
                            ObjectNode reply =
                                    Json.object().put("current", node.heard(Nonce.parse(it.session()), caller));
                            node.buffers()
                                    .ifPresent(use -> reply.put("buffered-bytes", use.bytes())
                                            .put("limit-bytes", use.limitBytes()));
                            node.returnPathFault().ifPresent(fault -> reply.put("cannot-connect", fault));
                            if (node.isStopping()) {
                                reply.put("stopping", true);
                            }
                            return node.wantsBlocks() ? reply.put("wants-blocks", true) : reply;
                        }));
    }

    static ObjectNode call(Receiver node, Message.Request request) throws IOException, InterruptedException {
        try {
            return encode(node.call(request));
        } catch (RejectedException e) {
            throw new QmpException(
                    e.getMessage() + (e.code() == Refusal.Code.OTHER ? "" : " [" + label(e.code()) + "]"));
        }
    }

    /// Reads the description of a command's error.
    public static Refusal refusal(String description) {
        Matcher coded = CODED.matcher(description);
        for (Refusal.Code code : Refusal.Code.values()) {
            if (coded.matches() && label(code).equals(coded.group(2))) {
                return new Refusal(code, coded.group(1));
            }
        }
        return Refusal.of(description);
    }

    /// Returns the command for a request.
    public static Call encode(Message.Request request) {
        return switch (request) {
            case Message.Query _ -> new Call(QUERY, Json.object());
            case Message.Join join -> new Call(JOIN, encode(join));
            case Message.Checkpoint(Nonce session, Nonce generation, long epoch, boolean withMemory) ->
                new Call(CHECKPOINT, inSession(session, generation, epoch).put("with-memory", withMemory));
            case Message.Leave(Nonce session, Nonce generation, long epoch) ->
                new Call(LEAVE, inSession(session, generation, epoch));
            case Message.PeerStale(Identity identity) ->
                new Call(PEER_STALE, Json.object().set("identity", LinkJson.encode(identity)));
            case Message.TakeOver(Nonce generation, long epoch, boolean clean) ->
                new Call(
                        TAKE_OVER,
                        Json.object()
                                .put("generation", generation.toString())
                                .put("epoch", epoch)
                                .put("clean", clean));
            case Message.SetOwner(Nonce session, Ownership owner) ->
                new Call(SET_OWNER, LinkJson.encode(owner).put("session", session.toString()));
            case Message.Stamp(Nonce session, long stamp) ->
                new Call(STAMP, tick(session).put("stamp", stamp));
            case Message.WillHold(Nonce session) -> new Call(WILL_HOLD, tick(session));
            case Message.AboutSnapshots it -> SnapshotProtocol.encode(it);
            case Message.Stopping stopping -> MemberProtocol.encode(stopping);
            case Message.SweepMarks sweep -> MemberProtocol.encode(sweep);
            case Message.HandOver handOver -> MemberProtocol.encode(handOver);
            case Message.Name name -> MemberProtocol.encode(name);
            case Message.Grow(String disk, long bytes) -> new Call(GROW, size(disk, bytes));
        };
    }

    /// Returns the arguments that give a disk's size.
    public static ObjectNode size(String disk, long bytes) {
        return Json.object().put("disk", disk).put("size", bytes);
    }

    /// Returns the command for [PieceReader#read].
    public static Call queryPiece(String disk, long from, long end) {
        return new Call(
                QUERY_PIECE, Json.object().put("disk", disk).put("from", from).put("end", end));
    }

    private static ObjectNode encode(Piece piece) {
        return Json.object()
                .put("offset", piece.offset())
                .put("length", piece.length())
                .put("checksums", piece.checksums());
    }

    /// Reads the return value of [#QUERY_PIECE].
    public static Piece piece(JsonNode value) throws IOException {
        return new Piece(
                integer(value, "offset"),
                Math.toIntExact(integer(value, "length")),
                LinkJson.binary(value, "checksums"));
    }

    /// Reads the names of the peer's unproven disks from the return value of `colo-query-identity`.
    public static Set<String> unprovenDisks(JsonNode known) throws IOException {
        return known.has("unproven")
                ? known.get("unproven").valueStream().map(JsonNode::asString).collect(Collectors.toSet())
                : common(known).disks().keySet();
    }

    /// Puts a content into the return value of `colo-query-identity`.
    public static ObjectNode withContent(ObjectNode known, DiskContent content) {
        return known.put("content", label(content));
    }

    /// A node of an earlier release lists the disks that look blank. It may have examined its own disks too, unless it
    /// has no record.
    private static DiskContent content(JsonNode known) throws IOException {
        if (known.has("content")) {
            return constant(DiskContent.class, known, "content");
        }
        if (known.has("record") || !known.has("blank")) {
            return DiskContent.OWN;
        }
        return known.get("blank").size() == common(known).disks().size() ? DiskContent.BLANK : DiskContent.DATA;
    }

    /// Returns the arguments of a heartbeat.
    public static ObjectNode tick(Nonce session) {
        return Json.object().put("session", session.toString());
    }

    /// Reads how full the secondary's buffers are from the reply to a heartbeat.
    public static Optional<BufferUse> bufferUse(JsonNode reply) throws IOException {
        return reply.has("limit-bytes")
                ? Optional.of(new BufferUse(integer(reply, "buffered-bytes"), integer(reply, "limit-bytes")))
                : Optional.empty();
    }

    /// Reads from the reply to a heartbeat why the secondary cannot connect to this node.
    public static Optional<String> returnPathFault(JsonNode reply) {
        return Optional.ofNullable(reply.path("cannot-connect").stringValue(null));
    }

    /// Whether the reply to a heartbeat announces requests for blocks.
    public static boolean wantsBlocks(JsonNode reply) {
        return reply.path("wants-blocks").asBoolean(false);
    }

    /// Whether the reply to a heartbeat announces the secondary's stop.
    public static boolean isStopping(JsonNode reply) {
        return reply.path("stopping").asBoolean(false);
    }

    /// Whether the reply to a heartbeat confirms the session.
    public static boolean confirms(JsonNode reply) {
        return reply.path("current").asBoolean();
    }

    /// Reads the return value of a request's command.
    ///
    /// @throws IOException if it is malformed
    public static Message.Reply decodeReply(Message.Request request, JsonNode value) throws IOException {
        return switch (request) {
            case Message.Query _ ->
                new Message.Known(
                        LinkJson.record(value.get("record")),
                        nonce(value, "incarnation"),
                        bool(value, "yields"),
                        value.path("same-disk").asBoolean(),
                        diverged(value),
                        details(value),
                        MemberProtocol.view(value.get("member")));
            case Message.Join _ -> new Message.Joined(nonce(value, "session"), diverged(value));
            case Message.Name _ -> MemberProtocol.named(value);
            case Message.ListSnapshots _ -> SnapshotProtocol.list(value);
            case Message.Checkpoint _, Message.Leave _ -> new Message.Checkpointed(integer(value, "epoch"));
            case Message.PeerStale _,
                    Message.WillHold _,
                    Message.TakeOver _,
                    Message.SetOwner _,
                    Message.Grow _,
                    Message.Stamp _,
                    Message.Stopping _,
                    Message.AboutSnapshots _,
                    Message.SweepMarks _,
                    Message.HandOver _ -> new Message.Acknowledged();
        };
    }

    /// Reads the peer's names and sizes from the return value of `colo-query-identity`.
    public static Common common(JsonNode known) throws IOException {
        return new Common(member(known, "name").asString(), integer(known, "size"));
    }

    static ObjectNode encode(Message.Reply reply) {
        return switch (reply) {
            case Message.Known known -> encode(known);
            case Message.Joined(Nonce session, Optional<Diverged> marks) ->
                withMarks(Json.object().put("session", session.toString()), marks);
            case Message.SnapshotList list -> SnapshotProtocol.encode(list);
            case Message.Named named -> MemberProtocol.encode(named);
            case Message.Checkpointed(long epoch) -> Json.object().put("epoch", epoch);
            case Message.Acknowledged() -> Json.object();
        };
    }

    private static ObjectNode encode(Message.Known known) {
        ObjectNode value = Json.object()
                .put("incarnation", known.incarnation().toString())
                .put("yields", known.allowOverwrite())
                .put("same-disk", known.sameDisk());
        known.record().ifPresent(record -> value.set("record", LinkJson.encode(record)));
        known.view().ifPresent(view -> value.set("member", MemberProtocol.encode(view)));
        Message.Details details = known.details();
        value.put("mode", label(details.mode().mode()))
                .put("mode-source", label(details.mode().source()))
                .put("heartbeat-timeout-ms", details.heartbeatTimeoutNanos() / MILLI)
                .put("wants-role", details.wantsRole())
                .put("up-to-date", details.upToDate())
                .put("stamp", details.stamp());
        withContent(value, details.content());
        details.owner().ifPresent(owner -> value.set("owner", LinkJson.encode(owner)));
        return withMarks(value, known.diverged());
    }

    private static ObjectNode withMarks(ObjectNode value, Optional<Diverged> marks) {
        marks.ifPresent(it -> value.put("whole-in", it.lastSynced().toString())
                .put("regions", it.regions().toByteArray()));
        return value;
    }

    private static Optional<Diverged> diverged(JsonNode known) throws IOException {
        if (!known.has("whole-in")) {
            return Optional.empty();
        }
        byte[] regions = LinkJson.binary(known, "regions");
        return Optional.of(new Diverged(nonce(known, "whole-in"), BitSet.valueOf(regions)));
    }

    private static Message.Details details(JsonNode known) throws IOException {
        return new Message.Details(
                new ModeChoice(
                        constant(Mode.class, known, "mode"), constant(ModeChoice.Source.class, known, "mode-source")),
                TimeUnit.MILLISECONDS.toNanos(integer(known, "heartbeat-timeout-ms")),
                LinkJson.ownership(known.get("owner")),
                bool(known, "wants-role"),
                bool(known, "up-to-date"),
                integer(known, "stamp"),
                content(known));
    }

    private static ObjectNode encode(Message.Join join) {
        ObjectNode arguments = Json.object()
                .put("session", join.session().toString())
                .put("incarnation", join.incarnation().toString())
                .put("sync", label(join.sync()))
                .put("force", join.force());
        arguments.set("identity", LinkJson.encode(join.identity()));
        join.admission().ifPresent(admission -> arguments.set("admission", MemberProtocol.encode(admission)));
        join.before().ifPresent(record -> arguments.set("before", LinkJson.encode(record)));
        return arguments;
    }

    private static ObjectNode inSession(Nonce session, Nonce generation, long epoch) {
        return Json.object()
                .put("session", session.toString())
                .put("generation", generation.toString())
                .put("epoch", epoch);
    }
}
