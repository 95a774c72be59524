package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.stream.Collectors;
import javax.net.ssl.SSLEngine;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.TlsContext;
import org.bouncycastle.tls.TlsFatalAlert;
import org.jspecify.annotations.Nullable;

/// TLS with pre-shared keys that are replaced while connections are open. It tracks the sessions, so that a server
/// can end those of a withdrawn key, except the ones that trusted peers report as their own. Thread-safe.
public final class PskSessions {
    private static final String ID_LABEL = "EXPERIMENTAL lockstep session";
    private static final int ID_BYTES = 15;

    /// The keys at one time. The methods do not block.
    public interface Keys {
        /// Returns the identity for outgoing connections.
        String identity();

        /// Returns the key of an identity; null if it is not accepted.
        byte @Nullable [] secret(String identity);
    }

    /// @param id a value that only the two ends of the session know; empty if the peer's TLS cannot derive one
    private record Origin(String id, String identity, Secret secret) {
        boolean isAcceptedBy(Keys keys) {
            return secret.matches(keys.secret(identity));
        }
    }

    private interface Secret {
        boolean matches(byte @Nullable [] other);
    }

    private final Path file;
    private final ReloadedFiles<? extends Keys> keys;

    /// A session disappears when its connection is garbage-collected.
    private final Map<BouncySession, Origin> incoming = Collections.synchronizedMap(new WeakHashMap<>());

    private final Map<BouncySession, Origin> outgoing = Collections.synchronizedMap(new WeakHashMap<>());

    /// @param file the keys' file, in which other programs find the key of the default user
    public PskSessions(Path file, ReloadedFiles<? extends Keys> keys) {
        this.file = file;
        this.keys = keys;
    }

    /// Returns credentials whose sessions are tracked.
    public TlsCredentials credentials(Endpoint endpoint) {
        return new Credentials(this, endpoint);
    }

    /// Returns the IDs of the sessions that this end has opened with another key than its present one.
    public Set<String> outdatedOutgoing() throws IOException {
        Keys present = keys.current();
        byte[] secret = present.secret(present.identity());
        return copy(outgoing).values().stream()
                .filter(origin -> !origin.secret().matches(secret))
                .map(Origin::id)
                .filter(id -> !id.isEmpty())
                .collect(Collectors.toSet());
    }

    /// Revokes the incoming sessions whose key is no longer accepted. Each fails before it passes on any more data.
    ///
    /// @param kept the IDs of sessions that continue
    public void revokeExcept(Set<String> kept) throws IOException {
        Keys present = keys.current();
        copy(incoming).forEach((session, origin) -> {
            if (!origin.isAcceptedBy(present) && !kept.contains(origin.id())) {
                session.revoke();
            }
        });
    }

    private static Map<BouncySession, Origin> copy(Map<BouncySession, Origin> sessions) {
        synchronized (sessions) {
            return new HashMap<>(sessions);
        }
    }

    private SSLEngine newClient() throws IOException {
        Keys used = keys.current();
        byte[] secret = used.secret(used.identity());
        if (secret == null) {
            throw new IOException("%s has no key for outgoing connections".formatted(file));
        }
        return PskPeers.client(
                used.identity(),
                secret,
                (session, identity, context) -> outgoing.put(session, origin(context, identity, secret)));
    }

    private SSLEngine newServer() throws IOException {
        Keys used = keys.current();
        return PskPeers.server(used::secret, (session, identity, context) -> {
            Origin origin = origin(context, identity, used.secret(identity));
            // In this order, a key that is withdrawn during the handshake is noticed here or by `revokeExcept`.
            incoming.put(session, origin);
            if (!origin.isAcceptedBy(keys.current())) {
                throw new TlsFatalAlert(AlertDescription.unknown_psk_identity);
            }
        });
    }

    private static Origin origin(TlsContext context, String identity, byte @Nullable [] secret) {
        String id = context.getSecurityParametersConnection().isExtendedMasterSecret()
                ? Base64.getEncoder().encodeToString(context.exportKeyingMaterial(ID_LABEL, null, ID_BYTES))
                : "";
        return new Origin(id, identity, other -> other != null && MessageDigest.isEqual(secret, other));
    }

    record Credentials(PskSessions sessions, Endpoint endpoint) implements TlsCredentials {
        @Override
        public void check() throws IOException {
            Keys _ = sessions.keys.current();
        }

        @Override
        public SSLEngine newEngine(@Nullable String host) throws IOException {
            return endpoint == Endpoint.SERVER ? sessions.newServer() : sessions.newClient();
        }

        @Override
        public UriTls toUri(@Nullable String hostname) {
            return new UriTls(null, sessions.file.toAbsolutePath(), PSK_USERNAME_DEFAULT, null, true);
        }

        @Override
        public String toString() {
            return "pre-shared keys in " + sessions.file;
        }
    }
}
