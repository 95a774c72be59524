package dev.lockstep.colo;

import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.QuorumEvents;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;
import java.util.Locale;
import java.util.function.Supplier;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The QMP monitor of a pair's node. It has all commands of a [Daemon], and the commands and events of
/// the pair. `docs/qmp.md` lists the commands.
public final class ColoMonitor implements AutoCloseable {
    /// The `reason` of QEMU's `COLO_EXIT` event.
    public enum ExitReason {
        /// An operator or a manager requested it.
        REQUEST,
        /// A failure caused it.
        ERROR
    }

    private static final String EXIT = "COLO_EXIT";
    private static final String FILLING = "COLO_BUFFERS_FILLING";
    private static final String CHANGED = "COLO_STATE_CHANGED";
    private static final String EPOCH = "COLO_EPOCH";

    private final QmpServer server;
    private final QuorumEvents quorums;

    private final Daemon daemon;

    /// Creates a monitor that does not listen yet.
    ///
    /// @param side supplies the node at each command, so that the monitor can listen before the node
    ///     exists; until then it may throw an unchecked exception
    public ColoMonitor(Supplier<Side> side) {
        server = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
        quorums = new QuorumEvents(server);

        register(new PairCommands(side).commands());
        List.of(EXIT, FILLING, CHANGED, EPOCH).forEach(server::announce);
        daemon = new Daemon(server);
        daemon.answerQuit();
        daemon.declareOtherServer();
    }

    /// Returns the daemon that owns the block graph and handles `quit`.
    public Daemon daemon() {
        return daemon;
    }

    /// Adds the commands that the peer sends.
    public void offer(LinkProtocol.Receiver node) {
        register(LinkProtocol.commands(node));
    }

    /// Returns the server, for further commands and events.
    public QmpServer server() {
        return server;
    }

    /// Adds commands.
    public void register(List<Command<?>> commands) {
        commands.forEach(command -> command.register(server));
    }

    /// Emits `COLO_STATE_CHANGED`.
    ///
    /// @param what `role`, `state`, `disk`, `connection` or `arbiter`
    public void changed(String pair, String what, String from, String to, String cause) {
        server.event(CHANGED, change(pair, what, from, to, cause));
    }

    /// Emits `COLO_STATE_CHANGED` for the state of a member.
    public void memberChanged(String pair, String member, String from, String to, String cause) {
        server.event(CHANGED, change(pair, "member", from, to, cause).put("member", member));
    }

    private static ObjectNode change(String pair, String what, String from, String to, String cause) {
        return Json.object()
                .put("name", pair)
                .put("what", what)
                .put("from", from)
                .put("to", to)
                .put("cause", cause);
    }

    /// Emits `COLO_EPOCH` for an epoch that has become durable.
    public void epoch(String pair, long epoch) {
        server.event(EPOCH, Json.object().put("name", pair).put("epoch", epoch));
    }

    /// Runs a command in this process, without a connection.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return server.execute(command, arguments);
    }

    /// Starts listening.
    ///
    /// @return the address, with the port that was chosen
    public Address listen(Address address, PairTls tls) throws IOException {
        return server.listen(address, tls.server(address));
    }

    /// Disconnects all clients. The daemon keeps running.
    @Override
    public void close() {
        server.close();
    }

    /// Emits the quorum event for a failure of one of the pair's disks.
    public void report(QuorumEvent event) {
        quorums.emit(event);
    }

    /// Emits `COLO_EXIT`.
    ///
    /// @param role the node's role until replication ended
    public void coloExit(Role role, ExitReason reason) {
        server.event(EXIT, Json.object().put("mode", lower(role)).put("reason", lower(reason)));
    }

    /// Emits `COLO_BUFFERS_FILLING`, at which a manager should take a checkpoint.
    public void buffersFilling(long bufferedBytes, long limitBytes) {
        server.event(FILLING, Json.object().put("buffered-bytes", bufferedBytes).put("limit-bytes", limitBytes));
    }

    private static String lower(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }
}
