package dev.lockstep.colo.primary;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.colo.LinkProtocol;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteExport;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;

/// Where a secondary is.
///
/// @param target its `--listen`, with the pair's name as the export
/// @param monitor its `--monitor`, over which it is driven
/// @param tls how both are spoken to
public record Peer(NbdUri target, Address monitor, PairTls tls) {
    /// The options of a device on the target's export of one session.
    RemoteOptions options(String session) {
        NbdUri fenced = new NbdUri(target.address(), target.export() + "/" + session, target.tls());
        return options(fenced);
    }

    private RemoteOptions options(NbdUri uri) {
        RemoteOptions options = RemoteOptions.of(uri).withWaitersRead();
        return tls.isOn() ? options.withTls(tls.client(target.address())) : options;
    }

    /// Asks it outside any session.
    ///
    /// @param ours what it must have too
    /// @throws QmpException if it refuses, as a side that leads does
    public Message.Reply ask(Message.Request request, LinkProtocol.Common ours)
            throws IOException, InterruptedException {
        try (PeerLink link = new PeerLink(this, PrimaryOptions.IO_TIMEOUT_DEFAULT, ours, _ -> {})) {
            return LinkProtocol.decodeReply(request, link.send(request));
        }
    }

    /// Has a secondary whose primary stopped cleanly lead.
    public void promote() throws IOException, InterruptedException {
        JsonNode _ = execute("colo-failover", Json.object().put("to", "latest"));
    }

    /// Has a side that follows make its disk so long, for which it starts again.
    ///
    /// @return how long that is now
    /// @throws QmpException if it cannot, or has tried in vain
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        return execute("colo-grow", Json.object().put("disk", disk).put("size", bytes))
                .path("size")
                .asLong();
    }

    private JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        try (QmpClient client = connect(PrimaryOptions.IO_TIMEOUT_DEFAULT, new QmpClient.Listener() {})) {
            return client.execute(command, arguments, PrimaryOptions.IO_TIMEOUT_DEFAULT);
        }
    }

    /// Makes sure that the target answers, and is none for guests: a secondary's own knows the pair
    /// by its sessions alone.
    ///
    /// @throws IOException if not, with one sentence
    void requireTarget(Duration timeout) throws IOException {
        try (RemoteServer server = RemoteServer.connect(options(target).withDeadlines(timeout, timeout))) {
            if (has(server, target.export())) {
                throw new QmpException("%s is an export for guests; give the secondary's --listen".formatted(target));
            }
        }
    }

    private static boolean has(RemoteServer server, String export) {
        try {
            RemoteExport _ = server.describe(export);
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Connects to the monitor.
    QmpClient connect(Duration timeout, QmpClient.Listener listener) throws IOException, InterruptedException {
        return QmpClient.connect(monitor, timeout, tls.client(monitor), listener);
    }
}
