package dev.lockstep.nbd;

import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// The current set of exports. Both methods are called on an event loop and must not block.
public interface Exports {
    /// The result of looking up an export name.
    sealed interface Answer {}

    /// The client may use this export.
    ///
    /// @param export the export, whose own name may differ from the requested one
    record Found(Export export) implements Answer {}

    /// The request is rejected.
    ///
    /// @param errorReply `NbdProtocol.REP_ERR_*`
    /// @param reason the message that is sent to the client
    record Refused(int errorReply, String reason) implements Answer {
        private static final int NAME_CHARACTERS = 80;

        /// There is no such export.
        public Refused(String reason) {
            this(NbdProtocol.REP_ERR_UNKNOWN, reason);
        }

        /// Returns the rejection of an unknown name. A long name is truncated in the message.
        public static Refused absent(String name) {
            boolean whole = name.length() < NAME_CHARACTERS;
            String shown = whole ? name : name.substring(0, NAME_CHARACTERS) + "...";
            return new Refused("export '%s' not present".formatted(shown));
        }
    }

    /// Looks up the export that a client requested.
    Answer resolve(String name);

    /// Returns the exports that a listing shows.
    List<Export> list();

    /// Returns the replies to a client that lists the exports.
    default List<OptionReply> listing(boolean hasTls) {
        List<OptionReply> replies = new ArrayList<>();
        for (Export export : list()) {
            if (hasTls || !export.tlsOnly()) {
                replies.add(new OptionReply.Server(export.name(), export.description()));
            }
        }
        replies.add(new OptionReply.Ack());
        return replies;
    }

    /// The exports of one connection, which are opened when it asks for them. [#resolve] and [#listing] may block,
    /// and run on a virtual thread. The server makes one call at a time.
    interface Session extends Exports {
        /// Releases the export that the connection has used. Its last request has completed.
        void close();
    }

    /// The other end of a connection. Thread-safe.
    interface Peer {
        /// Returns `ip-ADDRESS`, or `uid-NUMBER` on a Unix socket. Several clients may have the same origin.
        String origin();

        /// Returns the identity that the client has proved with TLS, or an empty string.
        String tlsIdentity();

        /// Returns the process that has connected, or null if it is unknown, as on another host. It may block.
        @Nullable
        ProcessHandle process();

        /// Returns whether the other end has provably been open at or after a time. It blocks for up to 2 s.
        ///
        /// @param sinceNanos a value of [System#nanoTime]
        boolean responds(long sinceNanos) throws InterruptedException;

        /// Returns whether the handshake has been completed.
        boolean hasOpenedExport();

        /// Returns whether the client has sent `NBD_CMD_DISC`.
        boolean hasDisconnectedCleanly();

        /// Returns whether the client's stream has ended, or the socket is closed. Requests may still be in flight.
        boolean hasHungUp();
    }

    /// Returns the session in which a new connection looks up exports, or null if it uses this object.
    default @Nullable Session openSession(Peer peer) {
        return null;
    }

    /// Whether an export requires TLS. It is called for each name that is refused to a client without TLS.
    default boolean hasTlsOnly() {
        return list().stream().anyMatch(Export::tlsOnly);
    }

    /// Called on an event loop when a connection that used an export has ended.
    ///
    /// @param orderly whether the client sent `NBD_CMD_DISC`; if not, it may reconnect and continue
    default void disconnected(Export export, boolean orderly) {}

    /// The use of an export by one connection.
    ///
    /// @param root the edge for the connection's reads and writes
    /// @param detach runs when the connection is closed and its last request is done
    record Attachment(Gate root, Runnable detach) {}

    /// Called when a connection has ended its handshake and begins to use an export.
    ///
    /// @param hangUp closes the connection without blocking, from any thread
    default Attachment attach(Export export, Runnable hangUp) {
        return new Attachment(export.root(), () -> {});
    }

    /// Attaches a connection whose other end is known. Exports that do not depend on it override
    /// [#attach(Export, Runnable)] instead.
    default Attachment attach(Export export, Runnable hangUp, Peer peer) {
        return attach(export, hangUp);
    }

    /// Returns the site of the image that an export serves at present, or null if it offers none. The sites of one
    /// image are equal. Called on any thread, also an event loop, so it must not block.
    default @Nullable ImageSite site(Export export) {
        return null;
    }

    /// Whether writes usually wait for other hosts or come from them. The server then warns if the threads of its
    /// event loops cannot execute them, and does not poll after a slow request.
    default boolean isReplicated() {
        return false;
    }

    /// Whether an export of a [replicated][#isReplicated] server is the disk of a secondary. Its writes and flushes run
    /// in a [dev.lockstep.block.WriteBatch].
    default boolean isReplica(Export export) {
        return false;
    }

    /// Returns a fixed set of exports, looked up by exact name.
    static Exports of(Export... exports) {
        return withSites(_ -> null, exports);
    }

    /// Returns a fixed set of exports that offer the sites of their images.
    ///
    /// @param sites implements [#site]
    static Exports withSites(Function<Export, @Nullable ImageSite> sites, Export... exports) {
        List<Export> all = List.copyOf(Arrays.asList(exports));
        return new Exports() {
            @Override
            public Answer resolve(String name) {
                for (Export export : all) {
                    if (export.name().equals(name)) {
                        return new Found(export);
                    }
                }
                return Refused.absent(name);
            }

            @Override
            public List<Export> list() {
                return all;
            }

            @Override
            public @Nullable ImageSite site(Export export) {
                return sites.apply(export);
            }
        };
    }
}
