package dev.lockstep.nbd;

import java.util.List;

/// An option that a client sends during the handshake.
public sealed interface Option {
    /// The number of the option on the wire.
    int code();

    /// Open this export. The server can reject it only by disconnecting.
    record ExportName(String name) implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_EXPORT_NAME;
        }
    }

    /// End the session.
    record Abort() implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_ABORT;
        }
    }

    /// List the exports.
    record ListExports() implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_LIST;
        }
    }

    /// Begin TLS.
    record StartTls() implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_STARTTLS;
        }
    }

    /// Query an export.
    ///
    /// @param items the `INFO_*` items requested in addition to the mandatory one
    record ExportInfo(String name, List<Integer> items) implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_INFO;
        }
    }

    /// Query an export and open it.
    ///
    /// @param items the `INFO_*` items requested in addition to the mandatory one
    record Go(String name, List<Integer> items) implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_GO;
        }
    }

    /// Negotiates structured replies.
    record StructuredReply() implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_STRUCTURED_REPLY;
        }
    }

    /// Negotiates extended headers, which have 64-bit lengths.
    record ExtendedHeaders() implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_EXTENDED_HEADERS;
        }
    }

    /// List the metadata contexts that match these queries, or all of them if there is no query.
    record ListMetaContext(String export, List<String> queries) implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_LIST_META_CONTEXT;
        }
    }

    /// Use the metadata contexts that match these queries.
    record SetMetaContext(String export, List<String> queries) implements Option {
        @Override
        public int code() {
            return NbdProtocol.OPT_SET_META_CONTEXT;
        }
    }

    /// An option that this implementation does not know.
    record Unknown(int code) implements Option {}

    /// A known option with malformed data.
    ///
    /// @param errorReply the `REP_ERR_*` to reply with
    /// @param reason the message that is sent to the client
    record Malformed(int code, int errorReply, String reason) implements Option {}
}
