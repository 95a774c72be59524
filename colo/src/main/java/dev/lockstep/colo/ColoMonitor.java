package dev.lockstep.colo;

import static dev.lockstep.qmp.Parameter.Type.BOOLEAN;
import static dev.lockstep.qmp.Parameter.Type.INTEGER;
import static dev.lockstep.qmp.Parameter.Type.STRING;
import static dev.lockstep.qmp.Parameter.optional;
import static dev.lockstep.qmp.Parameter.required;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.QuorumEvents;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Arguments;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;
import java.util.Locale;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A side's QMP monitor: all commands of a [Daemon], and those and the events of a pair.
///
/// QEMU's names where it has the thing (`xen-*` and `x-colo-lost-heartbeat` drive its block
/// replication), `colo-*` for what it lacks:
///
/// | command | what it does here |
/// |---|---|
/// | `query-xen-replication-status` | the error of failure cases 2, 3, 4 and 6 |
/// | `xen-colo-do-checkpoint` | a checkpoint |
/// | `xen-set-replication` | `enable: false` with `failover` promotes, without it stops replication
/// |
/// | `x-colo-lost-heartbeat` | secondary: fail over to the checkpoint; primary: go on alone |
/// | `colo-status` | [Status] |
/// | `colo-checkpoint-now` | a checkpoint; answers the epoch |
/// | `colo-last-pause` | [Side.Pause] of the last checkpoint |
/// | `colo-failover` | `to`, `force`; answers what it dropped |
/// | `colo-resync` | `secondary`, `secondary-monitor`, `force` |
/// | `colo-verify` | `offset`, `repair`; answers [Side.Verified] |
/// | `colo-switchover` | the other side leads, and this one follows |
/// | `colo-grow` | `size`, `disk`; see [Side#grow] |
public final class ColoMonitor implements AutoCloseable {
    /// Why replication ended, in the words of the schema.
    public enum ExitReason {
        /// Somebody asked.
        REQUEST,
        /// Something broke.
        ERROR
    }

    private static final String EXIT = "COLO_EXIT";
    private static final String FILLING = "COLO_BUFFERS_FILLING";

    private final QmpServer server;
    private final QuorumEvents quorums;
    private final Supplier<Side> side;
    private final Daemon daemon;

    /// A monitor that listens nowhere yet.
    ///
    /// @param side asked at each command, so that the monitor can listen before the side exists; it
    ///     may throw an unchecked exception until then
    public ColoMonitor(Supplier<Side> side) {
        this(new QmpServer(Release.qmpVersion(), InstantSource.system()), side);
    }

    private ColoMonitor(QmpServer server, Supplier<Side> side) {
        this.server = server;
        quorums = new QuorumEvents(server);
        this.side = side;
        registerStatus();
        registerReplication();
        registerOwn();
        List.of(EXIT, FILLING).forEach(server::announce);
        daemon = new Daemon(server);
        daemon.answerQuit();
    }

    /// Has the nodes of the process, and ends when a client says so.
    public Daemon daemon() {
        return daemon;
    }

    /// Lets primaries drive this side.
    public void offer(LinkProtocol.Secondary secondary) {
        LinkProtocol.register(server, secondary);
    }

    /// Runs a command for this process itself.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return server.execute(command, arguments);
    }

    /// Accepts clients.
    ///
    /// @return the address, with the port it got
    public Address listen(Address address, PairTls tls) throws IOException {
        return server.listen(address, tls.server(address));
    }

    /// Hangs up on all clients. The daemon goes on.
    @Override
    public void close() {
        server.close();
    }

    /// Something failed on a disk of the pair, which is a quorum to clients.
    public void report(QuorumEvent event) {
        quorums.tell(event);
    }

    /// Replication ended on this side, which was of the given role until now.
    public void coloExit(Role role, ExitReason reason) {
        server.event(EXIT, Json.object().put("mode", lower(role)).put("reason", lower(reason)));
    }

    /// The buffers hold so much of what they may that the manager should checkpoint now.
    public void buffersFilling(long bufferedBytes, long limitBytes) {
        server.event(FILLING, Json.object().put("buffered-bytes", bufferedBytes).put("limit-bytes", limitBytes));
    }

    private void registerStatus() {
        server.register("query-status", List.of(), (_, _) -> {
            boolean running = side.get().status().state() != State.FAILED;
            return Json.object()
                    .put("running", running)
                    .put("singlestep", false)
                    .put("status", running ? "running" : "io-error");
        });
    }

    private void registerReplication() {
        server.register("query-xen-replication-status", List.of(), (_, _) -> replicationStatus());
        server.register(
                "xen-set-replication",
                List.of(required("enable", BOOLEAN), required("primary", BOOLEAN), optional("failover", BOOLEAN)),
                (arguments, _) -> setReplication(arguments));
        server.register("xen-colo-do-checkpoint", List.of(), (_, _) -> {
            long _ = side.get().checkpoint();
            return Json.object();
        });
        server.register("x-colo-lost-heartbeat", List.of(), (_, _) -> lostHeartbeat());
    }

    private void registerOwn() {
        server.register("colo-status", List.of(), (_, _) -> side.get().status().toJson());
        server.register(
                "colo-last-pause", List.of(), (_, _) -> Json.of(side.get().lastPause()));
        server.register(
                "colo-checkpoint-now",
                List.of(),
                (_, _) -> Json.object().put("epoch", side.get().checkpoint()));
        server.register(
                "colo-failover",
                List.of(optional("to", STRING), optional("force", BOOLEAN)),
                (arguments, _) -> failover(arguments));
        server.register(
                "colo-resync",
                List.of(
                        required("secondary", STRING),
                        required("secondary-monitor", STRING),
                        optional("force", BOOLEAN)),
                (arguments, _) -> resync(arguments));
        server.register(
                "colo-verify",
                List.of(required("offset", INTEGER), optional("repair", BOOLEAN)),
                (arguments, _) -> verify(arguments));
        server.register("colo-switchover", List.of(), (_, _) -> switchover());
        server.register(
                "colo-grow",
                List.of(required("size", INTEGER), optional("disk", STRING)),
                (arguments, _) -> Json.object()
                        .put("size", side.get().grow(arguments.string("disk", ""), arguments.integer("size"))));
    }

    private JsonNode verify(Arguments arguments) throws IOException {
        long offset = arguments.integer("offset");
        return Json.of(side.get().verify(offset, arguments.bool("repair", false)));
    }

    private JsonNode switchover() throws IOException {
        side.get().switchover();
        return Json.object();
    }

    private JsonNode replicationStatus() {
        String error = side.get().status().error();
        ObjectNode json = Json.object().put("error", error != null);
        return error == null ? json : json.put("desc", error);
    }

    private JsonNode setReplication(Arguments arguments) throws IOException, InterruptedException {
        Status status = side.get().status();
        boolean primary = status.role() == Role.PRIMARY;
        if (arguments.bool("primary") != primary) {
            throw new QmpException("this side is the " + status.roleLabel());
        }
        if (!arguments.bool("enable")) {
            stop(primary, arguments.bool("failover", false));
            return Json.object();
        }
        if (arguments.has("failover")) {
            throw new QmpException("Parameter 'failover' cannot be given where 'enable' is true");
        }
        Status.Peer peer = status.peer();
        if (primary && (peer == null || !peer.connected())) {
            throw new QmpException("there is no peer: colo-resync pairs this side with one");
        }
        return Json.object();
    }

    private void stop(boolean primary, boolean failover) throws IOException, InterruptedException {
        if (primary) {
            side.get().goAlone();
        } else if (failover) {
            side.get().failover(FailoverTo.CHECKPOINT, false);
        } else {
            throw new QmpException("a secondary follows until its primary leaves or it is failed over: say"
                    + " 'failover': true, or quit it");
        }
    }

    private JsonNode lostHeartbeat() throws IOException, InterruptedException {
        stop(side.get().status().role() == Role.PRIMARY, true);
        return Json.object();
    }

    private JsonNode failover(Arguments arguments) throws IOException, InterruptedException {
        String to = arguments.string("to", "checkpoint");
        FailoverTo target = switch (to) {
            case "checkpoint" -> FailoverTo.CHECKPOINT;
            case "latest" -> FailoverTo.LATEST;
            default -> throw new QmpException("Parameter 'to' is 'checkpoint' or 'latest', not '%s'".formatted(to));
        };
        return Json.of(side.get().failover(target, arguments.bool("force", false)));
    }

    private JsonNode resync(Arguments arguments) throws IOException, InterruptedException {
        NbdUri secondary;
        Address monitor;
        try {
            secondary = NbdUri.parse(arguments.string("secondary"));
            monitor = Address.parse(arguments.string("secondary-monitor"));
        } catch (IllegalArgumentException e) {
            throw new QmpException(String.valueOf(e.getMessage()));
        }
        side.get().resync(secondary, monitor, arguments.bool("force", false));
        return Json.object();
    }

    private static String lower(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    /// Adds the commands of a pair to the caller's server.
    ///
    /// @deprecated use [#ColoMonitor(Supplier)]
    @Deprecated
    public static ColoMonitor register(QmpServer server, Supplier<Side> side) {
        return new ColoMonitor(server, side);
    }

    /// The kind of request that a quorum child failed.
    ///
    /// @deprecated use [QuorumEvent.Operation]
    @Deprecated
    public enum QuorumOperation {
        READ,
        WRITE,
        FLUSH
    }

    /// Emits `QUORUM_REPORT_BAD`.
    ///
    /// @deprecated use [#report]
    @Deprecated
    @SuppressWarnings("InlineMeSuggester")
    public void quorumReportBad(
            QuorumOperation operation, @Nullable String error, String nodeName, long offset, long length) {
        report(new QuorumEvent.ReportBad(
                QuorumEvent.Operation.valueOf(operation.name()), error, nodeName, offset, length));
    }

    /// Emits `QUORUM_FAILURE`.
    ///
    /// @deprecated use [#report]
    @Deprecated
    @SuppressWarnings("InlineMeSuggester")
    public void quorumFailure(String reference, long offset, long length) {
        report(new QuorumEvent.Failure(reference, offset, length));
    }
}
