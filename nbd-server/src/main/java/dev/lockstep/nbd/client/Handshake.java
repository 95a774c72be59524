package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.OptionCodec;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.SiteCommand;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Negotiates one export, either to open it or only to query it.
///
/// To open an export, it requests newer headers and metadata contexts, and continues without those that the server
/// rejects. It then sends GO, or EXPORT_NAME if the server does not support GO. An oldstyle server receives no
/// options.
final class Handshake {
    /// The largest block size that the protocol allows a server to demand.
    private static final int MINIMUM_BLOCK_MAX = 64 << 10;

    /// A server may have a context for each bitmap of an image: qcow2 allows 65,535.
    private static final int CONTEXTS_MAX = 1 << 17;

    private static final List<Integer> ITEMS =
            List.of(NbdProtocol.INFO_BLOCK_SIZE, NbdProtocol.INFO_NAME, NbdProtocol.INFO_DESCRIPTION);

    /// A server must ignore an unknown item, so the request for the site costs no round trip and causes no error.
    private static final List<Integer> ITEMS_WITH_SITE =
            Stream.concat(ITEMS.stream(), Stream.of(SiteCommand.INFO_ITEM)).toList();

    private final Dialogue dialogue;
    private final HeaderStyle headers;
    private final String export;

    /// The information that the server has sent so far.
    private String name;

    private String description = "";
    private List<OptionReply.MetaContext> contexts = List.of();
    private long size = -1;
    private int flags;
    private OptionReply.@Nullable InfoBlockSize blockSizes;

    /// @param headers the negotiated header style
    private Handshake(Dialogue dialogue, HeaderStyle headers, String export) {
        this.dialogue = dialogue;
        this.headers = headers;
        this.export = export;
        this.name = export;
    }

    /// Negotiates and enters transmission.
    ///
    /// @throws BlockException if the server rejects the export
    /// @throws ProtocolException if the server violates the protocol
    static RemoteExport enter(Dialogue dialogue, RemoteOptions options) throws IOException {
        HeaderStyle headers = dialogue.agreeOnHeaders(options.headers());
        Handshake handshake = new Handshake(dialogue, headers, options.export());
        if (headers != HeaderStyle.SIMPLE) {
            handshake.chooseContexts(options.contexts());
        }
        return handshake.entered(ITEMS_WITH_SITE);
    }

    /// Queries an export and stays in the handshake. The result lists all contexts of the export, without IDs.
    ///
    /// @throws BlockException if the server rejects the query
    static RemoteExport ask(Dialogue dialogue, HeaderStyle headers, String export) throws IOException {
        Handshake handshake = new Handshake(dialogue, headers, export);
        if (!handshake.requestInfo(new Option.ExportInfo(export, ITEMS))) {
            throw new BlockException(
                    Kind.UNSUPPORTED, "the server does not support querying an export without opening it");
        }
        handshake.contexts = listContexts(dialogue, export, List.of());
        return handshake.checked();
    }

    /// Enters transmission after queries, without metadata contexts.
    ///
    /// @throws BlockException if the server rejects the export
    static RemoteExport use(Dialogue dialogue, HeaderStyle headers, String export) throws IOException {
        return new Handshake(dialogue, headers, export).entered(ITEMS);
    }

    private RemoteExport entered(List<Integer> items) throws IOException {
        if (!dialogue.isFixed() || !requestInfo(new Option.Go(export, items))) {
            exportName();
        }
        dialogue.end();
        return checked();
    }

    /// Returns the contexts that match the queries, or all contexts without queries. Returns none if the server
    /// does not support listing them.
    static List<OptionReply.MetaContext> listContexts(Dialogue dialogue, String export, List<String> queries)
            throws IOException {
        return contexts(dialogue.ask(new Option.ListMetaContext(export, queries), CONTEXTS_MAX).stream());
    }

    private static List<OptionReply.MetaContext> contexts(Stream<OptionReply> replies) {
        return replies.<OptionReply.MetaContext>mapMulti((reply, sink) -> {
                    if (reply instanceof OptionReply.MetaContext context) {
                        sink.accept(context);
                    }
                })
                .toList();
    }

    /// Selects `base:allocation` and the requested contexts. Only exact names are sent, so every context in the
    /// reply must have been requested.
    private void chooseContexts(List<String> wanted) throws IOException {
        List<String> queries = new ArrayList<>(wanted);
        if (!queries.contains(NbdProtocol.META_BASE_ALLOCATION)) {
            queries.addFirst(NbdProtocol.META_BASE_ALLOCATION);
        }
        List<OptionReply> replies = dialogue.ask(new Option.SetMetaContext(export, queries), Dialogue.REPLIES_MAX);
        if (replies.getLast() instanceof OptionReply.Ack) {
            contexts = contexts(replies.stream()).stream()
                    .filter(context -> queries.contains(context.name()))
                    .toList();
        }
    }

    /// Sends GO or INFO and stores the information received.
    ///
    /// @return false if the server does not support the option
    private boolean requestInfo(Option option) throws IOException {
        for (OptionReply reply : dialogue.ask(option, Dialogue.REPLIES_MAX)) {
            switch (reply) {
                case OptionReply.Refusal refusal -> {
                    if (refusal.type() == NbdProtocol.REP_ERR_UNSUP) {
                        return false;
                    }
                    throw Dialogue.refused(refusal, export);
                }
                case OptionReply.InfoExport(long bytes, int transmissionFlags) -> {
                    size = bytes;
                    flags = transmissionFlags;
                }
                case OptionReply.InfoBlockSize sizes -> blockSizes = checked(sizes);
                case OptionReply.InfoName(String canonical) -> name = canonical;
                case OptionReply.InfoDescription(String words) -> description = words;
                case OptionReply.Unknown(int type) -> dialogue.hasSite |= type == SiteCommand.GRANTED;
                case OptionReply.Ack _, OptionReply.MetaContext _, OptionReply.Server _ -> {}
            }
        }
        return true;
    }

    private static OptionReply.InfoBlockSize checked(OptionReply.InfoBlockSize sizes) throws ProtocolException {
        int minimum = sizes.minimum();
        if (Integer.bitCount(minimum) != 1
                || minimum < 0
                || minimum > MINIMUM_BLOCK_MAX
                || Integer.bitCount(sizes.preferred()) != 1
                || sizes.preferred() < minimum
                || sizes.maximum() < minimum) {
            throw new ProtocolException("invalid block sizes: " + sizes);
        }
        return sizes;
    }

    /// Opens the export with EXPORT_NAME, or reads the announcement of an oldstyle server.
    private void exportName() throws IOException {
        if (headers == HeaderStyle.EXTENDED) {
            throw new ProtocolException("it supports extended headers but not GO");
        }
        if (!dialogue.isOldstyle()) {
            dialogue.send(OptionCodec.encode(new Option.ExportName(export)));
        } else if (!export.isEmpty()) {
            throw new BlockException(
                    Kind.INVALID,
                    "the server uses the oldstyle handshake and has one export without a name; omit '%s'"
                            .formatted(export));
        }
        dialogue.end();
        ReplyInput input = dialogue.input();
        ByteBuffer answer;
        try {
            answer = input.need(8 + (dialogue.isOldstyle() ? 4 : 2));
        } catch (IOException e) {
            throw new BlockException(Kind.INVALID, "the server closed the connection on receiving this export name", e);
        }
        size = answer.getLong();
        flags = (dialogue.isOldstyle() ? answer.getInt() : answer.getShort()) & 0xffff;
        input.skip(dialogue.omitsZeroes() ? 0 : NbdProtocol.EXPORT_NAME_PADDING_BYTES);
    }

    private RemoteExport checked() throws IOException {
        if (size < 0) {
            throw new ProtocolException("it did not send the export size, or sent one beyond 2^63");
        }
        RemoteExport described = new RemoteExport(name, description, size, flags, blockSizes, headers, contexts);
        if (size % described.minimumBlock() != 0) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "the export's size of %d bytes is not a multiple of the server's block size %d"
                            .formatted(size, described.minimumBlock()));
        }
        return described;
    }
}
