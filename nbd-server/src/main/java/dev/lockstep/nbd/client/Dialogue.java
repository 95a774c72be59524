package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.OptionCodec;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.OptionReplyCodec;
import dev.lockstep.nbd.tls.ClientTls;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// The client's side of the handshake: the greeting, then one option at a time with its replies.
final class Dialogue {
    /// The maximum number of replies to one option. GO has four kinds of items.
    static final int REPLIES_MAX = 64;

    /// The maximum data length of one option reply. The longest legitimate one is a description.
    private static final int REPLY_BYTES_MAX = 64 << 10;

    /// The limit for all replies to one option: 2,000 exports with names and descriptions of maximum length.
    private static final int ANSWER_BYTES_MAX = 16 << 20;

    /// Whether the server is oldstyle: it announces its only export and accepts no options.
    private final boolean oldstyle;

    /// The server's handshake flags: `NbdProtocol.FLAG_*`.
    private final int greeting;

    /// Whether the server has granted the commands that reach the image's site.
    boolean hasSite;

    /// Whether the transmission phase has begun.
    private boolean ended;
    private Link link;
    private ReplyInput input;

    /// Reads the greeting and answers it.
    ///
    /// @throws ProtocolException if the peer is not an NBD server
    Dialogue(Link link) throws IOException {
        this.link = link;
        this.input = new ReplyInput(link);
        this.oldstyle = readMagics() == NbdProtocol.OLDSTYLE_MAGIC;
        this.greeting = oldstyle ? 0 : input.need(2).getShort() & 0xffff;
        if (oldstyle) {
            return;
        }
        send(ByteBuffer.allocate(4)
                .putInt((isFixed() ? NbdProtocol.FLAG_C_FIXED_NEWSTYLE : 0)
                        | (omitsZeroes() ? NbdProtocol.FLAG_C_NO_ZEROES : 0))
                .flip());
    }

    private long readMagics() throws IOException {
        ByteBuffer magics = input.need(16);
        long first = magics.getLong();
        long second = magics.getLong();
        if (first != NbdProtocol.INIT_MAGIC) {
            throw new ProtocolException("this is not an NBD server");
        }
        if (second != NbdProtocol.OPTION_MAGIC && second != NbdProtocol.OLDSTYLE_MAGIC) {
            throw new ProtocolException("its greeting is malformed");
        }
        return second;
    }

    /// Starts TLS if the options request it. This resets everything that was negotiated before.
    ///
    /// @throws BlockException if TLS is required and the server does not offer it
    void startTls(RemoteOptions options) throws IOException {
        ClientTls tls = options.tls();
        if (tls == null) {
            return;
        }
        boolean offered = isAccepted(new Option.StartTls());
        if (!offered && tls.required()) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "the server does not offer TLS; connect without it only if you trust the network");
        }
        if (!offered) {
            return;
        }
        if (!input.isEmpty()) {
            throw new ProtocolException("it sent unencrypted data after accepting STARTTLS");
        }
        link = Link.encrypted(link, tls.newEngine(options.address()));
        input = new ReplyInput(link);
    }

    boolean isOldstyle() {
        return oldstyle;
    }

    /// Whether the server replies to unknown options (fixed newstyle).
    boolean isFixed() {
        return (greeting & NbdProtocol.FLAG_FIXED_NEWSTYLE) != 0;
    }

    /// Whether no padding follows the answer to EXPORT_NAME.
    boolean omitsZeroes() {
        return (greeting & NbdProtocol.FLAG_NO_ZEROES) != 0;
    }

    Link link() {
        return link;
    }

    /// Returns the input, including bytes that were received but not consumed.
    ReplyInput input() {
        return input;
    }

    /// Negotiates the newest header style that both sides support, no newer than `newest`.
    HeaderStyle agreeOnHeaders(HeaderStyle newest) throws IOException {
        if (newest == HeaderStyle.EXTENDED && isAccepted(new Option.ExtendedHeaders())) {
            return HeaderStyle.EXTENDED;
        }
        return newest != HeaderStyle.SIMPLE && isAccepted(new Option.StructuredReply())
                ? HeaderStyle.STRUCTURED
                : HeaderStyle.SIMPLE;
    }

    private boolean isAccepted(Option option) throws IOException {
        return isFixed() && ask(option, REPLIES_MAX).getLast() instanceof OptionReply.Ack;
    }

    /// Sends an option and returns all its replies. The last is an [OptionReply.Ack] or an [OptionReply.Refusal].
    ///
    /// @throws BlockException if the server does not support fixed newstyle
    /// @throws ProtocolException if there are more than `repliesMax` replies
    List<OptionReply> ask(Option option, int repliesMax) throws IOException {
        if (!isFixed()) {
            throw new BlockException(Kind.UNSUPPORTED, "the server is too old to list or describe its exports");
        }
        send(OptionCodec.encode(option));
        List<OptionReply> replies = new ArrayList<>();
        long bytes = 0;
        while (replies.size() < repliesMax && bytes <= ANSWER_BYTES_MAX) {
            ByteBuffer header = input.need(NbdProtocol.OPTION_REPLY_HEADER_BYTES);
            long magic = header.getLong();
            int answered = header.getInt();
            int type = header.getInt();
            long length = Integer.toUnsignedLong(header.getInt());
            if (magic != NbdProtocol.OPTION_REPLY_MAGIC || answered != option.code()) {
                throw new ProtocolException("the data received is not a reply to %s".formatted(option));
            }
            if (length > REPLY_BYTES_MAX) {
                throw new ProtocolException("a reply of %d bytes to %s".formatted(length, option));
            }
            bytes += NbdProtocol.OPTION_REPLY_HEADER_BYTES + length;
            OptionReply reply = OptionReplyCodec.decode(type, data((int) length));
            replies.add(reply);
            if (reply instanceof OptionReply.Refusal refusal && refusal.type() == NbdProtocol.REP_ERR_SHUTDOWN) {
                throw refused(refusal, "");
            }
            if (reply.isLast()) {
                return replies;
            }
        }
        throw new ProtocolException(
                "more than %d replies or %d bytes in answer to an option".formatted(repliesMax, ANSWER_BYTES_MAX));
    }

    private ByteBuffer data(int length) throws IOException {
        ByteBuffer data = ByteBuffer.allocate(length);
        input.readInto(data);
        return data.flip();
    }

    /// Sends raw bytes.
    void send(ByteBuffer bytes) throws IOException {
        while (bytes.hasRemaining()) {
            link.write(bytes);
        }
    }

    /// Records that the transmission phase has begun.
    void end() {
        ended = true;
    }

    /// Sends ABORT if the handshake is still in progress. Does not wait for the reply, which some servers omit.
    void sendDisconnect() {
        if (ended || !isFixed()) {
            return;
        }
        try {
            send(OptionCodec.encode(new Option.Abort()));
            link.sendCloseNotify();
        } catch (IOException _) {
            // The server has already disconnected.
        }
    }

    /// Converts an error reply into an exception.
    ///
    /// @param export the export that the option named
    static BlockException refused(OptionReply.Refusal refusal, String export) {
        String words = Incoming.printable(refusal.message());
        String why = words.isEmpty() ? "" : " (server message: %s)".formatted(words);
        return switch (refusal.type()) {
            case NbdProtocol.REP_ERR_UNKNOWN ->
                new BlockException(Kind.INVALID, "the server has no export '%s'%s".formatted(export, why));
            case NbdProtocol.REP_ERR_POLICY -> new BlockException(Kind.DENIED, "the server does not allow it" + why);
            case NbdProtocol.REP_ERR_TLS_REQD ->
                new BlockException(
                        Kind.UNSUPPORTED,
                        "the server requires TLS: use an nbds:// URI, or --tls-creds if the command has that option"
                                + why);
            case NbdProtocol.REP_ERR_SHUTDOWN -> new BlockException(Kind.GONE, "the server is shutting down" + why);
            default ->
                new BlockException(
                        Kind.INVALID,
                        "the server refuses the export '%s' with error %d%s"
                                .formatted(export, refusal.type() & ~NbdProtocol.REP_FLAG_ERROR, why));
        };
    }
}
