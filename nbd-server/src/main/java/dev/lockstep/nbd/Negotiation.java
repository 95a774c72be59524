package dev.lockstep.nbd;

import dev.lockstep.nbd.Exports.Found;
import dev.lockstep.nbd.Exports.Refused;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;

/// The server's side of the fixed newstyle handshake, as a state machine:
///
/// | state | input | next state |
/// |---|---|---|
/// | [AwaitingFlags] | the client flags | [Haggling], or [Closed] if a flag is unknown |
/// | [Haggling] | most options | unchanged |
/// | | STARTTLS, once | [StartingTls] |
/// | | a successful GO or EXPORT_NAME | [Transmission] |
/// | | ABORT, or a rejected EXPORT_NAME | [Closed] |
/// | [StartingTls] | TLS is established | [Haggling], with all negotiated state reset |
/// | | server shutdown | [Leaving] |
/// | [Leaving] | any option, which is rejected | unchanged |
/// | | ABORT | [Closed] |
/// | [Transmission] | none; the handshake is complete | |
/// | [Closed] | none; the server sends the replies and disconnects | |
///
/// [#step] is a pure function except for its calls to [Exports]. It owns no socket, clock or buffer.
///
/// @param exports resolves export names
/// @param manyConnections whether an export may be used by more than one connection at a time
/// @param degradations the features that this server omits
/// @param tls the TLS mode
public record Negotiation(Exports exports, boolean manyConnections, Set<Degradation> degradations, Tls tls) {
    private static final int HANDSHAKE_FLAGS = NbdProtocol.FLAG_FIXED_NEWSTYLE | NbdProtocol.FLAG_NO_ZEROES;

    /// The specification's modes of TLS.
    public enum Tls {
        /// NOTLS: TLS is not available.
        OFF,
        /// OPTIONALTLS, and SELECTIVETLS as soon as one of the exports needs TLS.
        ALLOWED,
        /// FORCEDTLS: other options are rejected until TLS is established.
        REQUIRED
    }

    /// The state of a handshake.
    public sealed interface State {}

    /// The greeting is sent; the client's flags are next.
    public record AwaitingFlags() implements State {}

    /// Options are exchanged.
    public record Haggling(Agreement agreed) implements State {}

    /// STARTTLS was acknowledged. Options that were negotiated before it are discarded.
    public record StartingTls(boolean noZeroes) implements State {}

    /// The handshake is complete, and requests follow.
    ///
    /// @param export the export that the client opened
    /// @param size the size that the client received
    /// @param flags the transmission flags that the client received
    /// @param style the framing of requests and replies
    /// @param blockSize the required alignment of offsets and lengths
    /// @param contexts the selected metadata contexts; BLOCK_STATUS is invalid without any
    public record Transmission(
            Export export,
            long size,
            int flags,
            HeaderStyle style,
            int blockSize,
            List<ContextSelection.Selected> contexts)
            implements State {}

    /// The server is shutting down. Options are rejected until the client disconnects or times out.
    public record Leaving() implements State {}

    /// The session is over.
    ///
    /// @param reason for the log
    /// @param cause why it is over
    public record Closed(String reason, Cause cause) implements State {
        /// The causes of the end of a handshake.
        public enum Cause {
            /// One side has ended the session as the protocol provides.
            ORDERLY,
            /// The server has rejected EXPORT_NAME, which has no error reply.
            REJECTED,
            /// The client has violated the protocol.
            VIOLATION
        }

        /// Creates the state after an orderly end.
        public Closed(String reason) {
            this(reason, Cause.ORDERLY);
        }
    }

    /// The state that has been negotiated so far.
    ///
    /// @param fixedNewstyle the client can parse error replies
    /// @param tls TLS is established
    /// @param noZeroes the padding after EXPORT_NAME is omitted
    /// @param style the framing of requests and replies
    /// @param contexts the client's latest selection
    public record Agreement(
            boolean fixedNewstyle, boolean tls, boolean noZeroes, HeaderStyle style, ContextSelection contexts) {

        /// Returns the state after the TLS handshake, which retains only the client flags.
        static Agreement behindTls(boolean noZeroes) {
            return new Agreement(true, true, noZeroes, HeaderStyle.SIMPLE, ContextSelection.NONE);
        }

        Agreement withStyle(HeaderStyle agreed) {
            return new Agreement(fixedNewstyle, tls, noZeroes, agreed, contexts);
        }

        Agreement withContexts(ContextSelection selected) {
            return new Agreement(fixedNewstyle, tls, noZeroes, style, selected);
        }
    }

    /// A message from the client during the handshake.
    public sealed interface Message {}

    /// The four bytes that follow the greeting.
    public record ClientFlags(int flags) implements Message {}

    /// TLS is established and the client is authorized.
    public record TlsBegun() implements Message {}

    /// The server is shutting down.
    public record ServerCloses() implements Message {}

    /// One option.
    public record Asked(Option option) implements Message {}

    /// A message from the server during the handshake.
    public sealed interface Reply {}

    /// A reply to an option.
    public record ToOption(int code, OptionReply reply) implements Reply {}

    /// The bare answer to EXPORT_NAME.
    ///
    /// @param padded followed by [NbdProtocol#EXPORT_NAME_PADDING_BYTES] zeroes
    public record ToExportName(long size, int transmissionFlags, boolean padded) implements Reply {}

    /// The outcome of one step.
    ///
    /// @param next the state that follows
    /// @param replies to be sent, in this order
    public record Step(State next, List<Reply> replies) {}

    /// Returns the handshake flags of the greeting.
    public int handshakeFlags() {
        return Degradation.handshakeFlags(degradations, HANDSHAKE_FLAGS);
    }

    /// Returns the initial state.
    public State start() {
        return new AwaitingFlags();
    }

    /// Applies one message to a state.
    public Step step(State state, Message message) {
        if (message instanceof ServerCloses) {
            return state instanceof Haggling
                    ? new Step(new Leaving(), List.of())
                    : closed("the server is shutting down", Closed.Cause.ORDERLY);
        }
        return switch (state) {
            case AwaitingFlags _ ->
                message instanceof ClientFlags(int flags)
                        ? clientFlags(flags)
                        : closed("an option arrived before the client flags");
            case Haggling(Agreement agreed) ->
                message instanceof Asked(Option option)
                        ? option(agreed, Degradation.understood(degradations, option))
                        : closed("the client flags were sent twice");
            case StartingTls(boolean noZeroes) ->
                message instanceof TlsBegun
                        ? new Step(new Haggling(Agreement.behindTls(noZeroes)), List.of())
                        : closed("an option between STARTTLS and TLS");
            case Leaving _ ->
                message instanceof Asked(Option option) ? leaving(option) : closed("the client flags were sent twice");
            case Transmission _ -> closed("an option after the handshake");
            case Closed _ -> new Step(state, List.of());
        };
    }

    private static Step leaving(Option option) {
        return switch (option.code()) {
            case NbdProtocol.OPT_EXPORT_NAME ->
                closed("EXPORT_NAME arrived while the server is shutting down", Closed.Cause.ORDERLY);
            case NbdProtocol.OPT_ABORT -> abort();
            default ->
                reply(
                        new Leaving(),
                        option.code(),
                        List.of(new OptionReply.Refusal(NbdProtocol.REP_ERR_SHUTDOWN, "the server is shutting down")));
        };
    }

    private static Step abort() {
        return new Step(
                new Closed("the client ended the session"),
                List.of(new ToOption(NbdProtocol.OPT_ABORT, new OptionReply.Ack())));
    }

    /// Client flags use the same bit positions as the handshake flags that they answer.
    private Step clientFlags(int flags) {
        if ((flags & ~handshakeFlags()) != 0) {
            return closed("client flags 0x%x, which were not offered".formatted(flags));
        }
        return new Step(
                new Haggling(new Agreement(
                        (flags & NbdProtocol.FLAG_C_FIXED_NEWSTYLE) != 0,
                        false,
                        (flags & NbdProtocol.FLAG_C_NO_ZEROES) != 0,
                        HeaderStyle.SIMPLE,
                        ContextSelection.NONE)),
                List.of());
    }

    private Step option(Agreement agreed, Option option) {
        if (!agreed.fixedNewstyle && option.code() != NbdProtocol.OPT_EXPORT_NAME) {
            return closed("an option that needs fixed newstyle, which the client did not set");
        }
        if (tls == Tls.REQUIRED && !agreed.tls && !precedesTls(option)) {
            return option.code() == NbdProtocol.OPT_EXPORT_NAME
                    ? closed("this server requires TLS: send STARTTLS first", Closed.Cause.REJECTED)
                    : refuse(
                            agreed,
                            option.code(),
                            NbdProtocol.REP_ERR_TLS_REQD,
                            "this server requires TLS: send STARTTLS first");
        }
        return switch (option) {
            case Option.ExportName(String name) -> exportName(agreed, name);
            case Option.Abort _ -> abort();
            case Option.ListExports _ -> reply(new Haggling(agreed), option.code(), exports.listing(agreed.tls));
            case Option.ExportInfo(String name, List<Integer> items) -> info(agreed, option.code(), name, items);
            case Option.Go(String name, List<Integer> items) -> info(agreed, option.code(), name, items);
            case Option.StructuredReply _ -> structuredReply(agreed, option.code());
            case Option.ExtendedHeaders _ ->
                stay(agreed.withStyle(HeaderStyle.EXTENDED), option.code(), new OptionReply.Ack());
            case Option.ListMetaContext(String export, List<String> queries) ->
                listContexts(agreed, option.code(), export, queries);
            case Option.SetMetaContext(String export, List<String> queries) ->
                setContexts(agreed.withContexts(ContextSelection.NONE), option.code(), export, queries);
            case Option.StartTls _ -> startTls(agreed, option.code());
            case Option.Unknown(int code) ->
                refuse(
                        agreed,
                        code,
                        NbdProtocol.REP_ERR_UNSUP,
                        "option %s is not supported".formatted(Integer.toUnsignedString(code)));
            case Option.Malformed(int code, int errorReply, String reason) ->
                code == NbdProtocol.OPT_EXPORT_NAME
                        ? closed("EXPORT_NAME: " + reason)
                        : refuse(
                                code == NbdProtocol.OPT_SET_META_CONTEXT
                                        ? agreed.withContexts(ContextSelection.NONE)
                                        : agreed,
                                code,
                                errorReply,
                                reason);
        };
    }

    private static boolean precedesTls(Option option) {
        return option.code() == NbdProtocol.OPT_STARTTLS || option.code() == NbdProtocol.OPT_ABORT;
    }

    private Step startTls(Agreement agreed, int code) {
        if (agreed.tls) {
            return refuse(agreed, code, NbdProtocol.REP_ERR_INVALID, "TLS is already active");
        }
        return tls == Tls.OFF
                ? refuse(agreed, code, NbdProtocol.REP_ERR_UNSUP, "TLS is not configured on this server")
                : new Step(new StartingTls(agreed.noZeroes), List.of(new ToOption(code, new OptionReply.Ack())));
    }

    /// Looks up an export. In SELECTIVETLS mode, a client without TLS cannot distinguish a TLS-only export from a
    /// missing one.
    private Exports.Answer resolve(Agreement agreed, String name) {
        Exports.Answer answer = exports.resolve(name);
        boolean hidden =
                !agreed.tls && (answer instanceof Found(Export export) ? export.tlsOnly() : exports.hasTlsOnly());
        if (!hidden) {
            return answer;
        }
        return tls == Tls.OFF
                ? new Refused("the export requires TLS, which is not configured on this server")
                : new Refused(NbdProtocol.REP_ERR_TLS_REQD, "this export requires TLS: send STARTTLS first");
    }

    private static Step structuredReply(Agreement agreed, int code) {
        return agreed.style == HeaderStyle.EXTENDED
                ? refuse(
                        agreed,
                        code,
                        NbdProtocol.REP_ERR_EXT_HEADER_REQD,
                        "extended headers are already negotiated, and include structured replies")
                : stay(agreed.withStyle(HeaderStyle.STRUCTURED), code, new OptionReply.Ack());
    }

    private Step exportName(Agreement agreed, String name) {
        if (agreed.style == HeaderStyle.EXTENDED) {
            return closed("EXPORT_NAME after extended headers");
        }
        return switch (resolve(agreed, name)) {
            case Refused(var _, String reason) -> closed(reason, Closed.Cause.REJECTED);
            case Found(Export export) -> {
                Transmission next = transmission(agreed, export, name, 1);
                yield new Step(next, List.of(new ToExportName(next.size, next.flags, !agreed.noZeroes)));
            }
        };
    }

    private Step info(Agreement agreed, int code, String name, List<Integer> items) {
        Export export;
        switch (resolve(agreed, name)) {
            case Refused(int errorReply, String reason) -> {
                return refuse(agreed, code, errorReply, reason);
            }
            case Found(Export found) -> export = found;
        }
        boolean respectsBlockSizes = items.contains(NbdProtocol.INFO_BLOCK_SIZE);
        Transmission granted = transmission(agreed, export, name, respectsBlockSizes ? export.minimumBlockSize() : 1);
        List<OptionReply> replies = new ArrayList<>();
        replies.add(new OptionReply.InfoExport(granted.size, granted.flags));
        if (items.contains(NbdProtocol.INFO_NAME)) {
            replies.add(new OptionReply.InfoName(export.name()));
        }
        if (items.contains(NbdProtocol.INFO_DESCRIPTION)
                && !export.description().isEmpty()) {
            replies.add(new OptionReply.InfoDescription(export.description()));
        }
        if (respectsBlockSizes) {
            replies.add(new OptionReply.InfoBlockSize(
                    export.minimumBlockSize(), export.preferredBlockSize(), NbdProtocol.PAYLOAD_BYTES_MAX));
        }
        if (code == NbdProtocol.OPT_GO && items.contains(SiteCommand.INFO_ITEM) && exports.site(export) != null) {
            replies.add(new OptionReply.Unknown(SiteCommand.GRANTED));
        }
        replies.add(new OptionReply.Ack());
        State next = code == NbdProtocol.OPT_GO ? granted : new Haggling(agreed);
        return reply(next, code, replies);
    }

    private Step listContexts(Agreement agreed, int code, String name, List<String> queries) {
        return switch (exportForContexts(agreed, name)) {
            case Refused(int errorReply, String reason) -> refuse(agreed, code, errorReply, reason);
            case Found(Export export) ->
                reply(new Haggling(agreed), code, ContextSelection.listing(export, agreed.style, queries));
        };
    }

    private Step setContexts(Agreement agreed, int code, String name, List<String> queries) {
        return switch (exportForContexts(agreed, name)) {
            case Refused(int errorReply, String reason) -> refuse(agreed, code, errorReply, reason);
            case Found(Export export) -> {
                ContextSelection selection = ContextSelection.of(name, export, agreed.style, queries);
                yield reply(new Haggling(agreed.withContexts(selection)), code, selection.replies());
            }
        };
    }

    private Exports.Answer exportForContexts(Agreement agreed, String name) {
        return agreed.style.chunks()
                ? resolve(agreed, name)
                : new Refused(
                        NbdProtocol.REP_ERR_INVALID,
                        "metadata contexts need structured replies, which were not negotiated");
    }

    /// @param blockSize 1 for a client that did not request block sizes, such as the kernel's
    private Transmission transmission(Agreement agreed, Export export, String name, int blockSize) {
        var contexts = agreed.contexts.forUse(name, export);
        int flags = export.transmissionFlags(manyConnections, agreed.style, !contexts.isEmpty());
        return new Transmission(
                export,
                export.size(),
                Degradation.transmissionFlags(degradations, flags),
                agreed.style,
                blockSize,
                contexts);
    }

    private static Step refuse(Agreement agreed, int code, int type, String reason) {
        return stay(agreed, code, new OptionReply.Refusal(type, reason));
    }

    private static Step stay(Agreement agreed, int code, OptionReply reply) {
        return reply(new Haggling(agreed), code, List.of(reply));
    }

    private static Step reply(State next, int code, List<OptionReply> replies) {
        List<Reply> toSend = new ArrayList<>();
        for (OptionReply reply : replies) {
            toSend.add(new ToOption(code, reply));
        }
        return new Step(next, List.copyOf(toSend));
    }

    private static Step closed(String reason) {
        return closed(reason, Closed.Cause.VIOLATION);
    }

    private static Step closed(String reason, Closed.Cause cause) {
        return new Step(new Closed(reason, cause), List.of());
    }
}
