package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.OptionReply;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Lists and describes a server's exports, on a connection that stays in the handshake until [#read]. Not
/// thread-safe.
///
/// A server without fixed newstyle describes an export only to a client that opens it. In that case the export in
/// the options is opened immediately, and is the only one that can be described and read.
///
/// If requests have a deadline, each call is limited by [RemoteOptions#connectDeadline].
public final class RemoteServer implements AutoCloseable {
    /// The maximum number of exports in a listing.
    private static final int EXPORTS_MAX = 10_000;

    private final RemoteOptions options;
    private final Dialogue dialogue;
    private final HeaderStyle headers;
    private @Nullable NbdConnection used;

    private RemoteServer(RemoteOptions options, Dialogue dialogue, HeaderStyle headers) {
        this.options = options;
        this.dialogue = dialogue;
        this.headers = headers;
    }

    /// Connects.
    ///
    /// @throws BlockException if the server cannot be reached in time
    public static RemoteServer connect(RemoteOptions options) throws BlockException {
        return Connecting.within(options, options.timeouts().handshakeDeadline(), dialogue -> {
            HeaderStyle headers = dialogue.agreeOnHeaders(options.headers());
            RemoteServer server = new RemoteServer(options, dialogue, headers);
            if (!dialogue.isFixed()) {
                server.used = server.enter(options.export());
            }
            return server;
        });
    }

    private NbdConnection enter(String export) throws IOException {
        RemoteExport entered = Handshake.use(dialogue, headers, export);
        return NbdConnection.over(options, dialogue, entered);
    }

    /// Returns the handshake style in libnbd's terms: `oldstyle`, `newstyle` or `newstyle-fixed`.
    public String protocol() {
        if (dialogue.isOldstyle()) {
            return "oldstyle";
        }
        return dialogue.isFixed() ? "newstyle-fixed" : "newstyle";
    }

    /// Returns the newest header style that the server supports, no newer than [RemoteOptions#headers].
    public HeaderStyle headers() {
        return headers;
    }

    /// Whether the connection is encrypted.
    public boolean isEncrypted() {
        return dialogue.link().isEncrypted();
    }

    /// Returns the names and descriptions of the listed exports. The server may have unlisted ones.
    ///
    /// @throws BlockException if the server rejects the listing
    public List<OptionReply.Server> exports() throws BlockException {
        if (dialogue.isOldstyle()) {
            return List.of(new OptionReply.Server("", ""));
        }
        List<OptionReply> replies = inTime(() -> dialogue.ask(new Option.ListExports(), EXPORTS_MAX));
        if (replies.getLast() instanceof OptionReply.Refusal refusal) {
            throw refusal.type() == NbdProtocol.REP_ERR_UNSUP
                    ? new BlockException(Kind.UNSUPPORTED, "the server does not list its exports")
                    : Dialogue.refused(refusal, "");
        }
        return replies.stream()
                .<OptionReply.Server>mapMulti((reply, sink) -> {
                    if (reply instanceof OptionReply.Server export) {
                        sink.accept(export);
                    }
                })
                .toList();
    }

    /// Describes an export. The result lists all contexts of the export, without IDs.
    ///
    /// @throws BlockException if there is no such export, or the server does not support queries
    public RemoteExport describe(String export) throws BlockException {
        return used != null ? used.export() : inTime(() -> Handshake.ask(dialogue, headers, export));
    }

    /// Opens an export and returns its size; no query is possible afterwards. `nbd-server` reports a size of 0 to a
    /// client that only queries.
    ///
    /// @throws BlockException if the server rejects the export
    public long measure(String export) throws BlockException {
        return use(export).export().size();
    }

    private NbdConnection use(String export) throws BlockException {
        NbdConnection connection = used != null ? used : inTime(() -> enter(export));
        used = connection;
        return connection;
    }

    /// The names of the export's metadata contexts that match a query: a name, or a namespace with
    /// its colon for all of its contexts.
    public List<String> contexts(String export, List<String> queries) throws BlockException {
        return inTime(() -> Handshake.listContexts(dialogue, export, queries)).stream()
                .map(OptionReply.MetaContext::name)
                .toList();
    }

    /// Opens an export and reads from it; no query is possible afterwards.
    ///
    /// @throws BlockException if there is no such export, or the server rejects it
    public void read(String export, long offset, ByteBuffer target) throws BlockException {
        NbdConnection connection = use(export);
        inTime(() -> {
            connection
                    .start(NbdProtocol.CMD_READ, 0, offset, target.remaining(), target)
                    .await();
            return connection;
        });
    }

    private <T> T inTime(Connecting.Step<T> question) throws BlockException {
        return Connecting.inTime(options, options.timeouts().handshakeDeadline(), dialogue.link(), question);
    }

    /// Ends the session and closes the connection.
    @Override
    public void close() {
        if (used != null) {
            used.close();
            return;
        }
        try {
            Connecting.inTime(
                    options,
                    NbdConnection.DISCONNECT_TIMEOUT,
                    dialogue.link(),
                    () -> dialogue.ask(new Option.Abort(), Dialogue.REPLIES_MAX));
        } catch (BlockException _) {
            // Some servers disconnect without a reply, which the protocol allows.
        }
        dialogue.link().sendCloseNotify();
        Closer.closeQuietly(dialogue.link());
    }

    /// Returns the server's address.
    @Override
    public String toString() {
        return options.address().toString();
    }
}
