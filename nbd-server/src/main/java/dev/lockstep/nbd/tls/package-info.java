/// TLS for servers and clients: credentials, peer verification and authorization.
///
/// - [TlsCredentials] are certificates or pre-shared keys, in the directory layout of QEMU and nbdkit.
///   They are read at first use, and again when their files change.
/// - [ServerTls] and [ClientTls] are the settings of each end. [TlsAuthorization] selects the clients
///   that a server admits.
/// - Both kinds of credentials create an `SSLEngine`, which is independent of sockets. The JDK has no
///   pre-shared keys, so those use Bouncy Castle's protocol engine with the JDK's ciphers.
/// - An event loop drives the engine in its pipeline. A blocking socket uses a [TlsChannel].
///
/// TLS 1.3 and 1.2 are supported. NBD starts TLS with the STARTTLS option, which other packages handle.
/// The monitor uses TLS from the first byte.
@NullMarked
package dev.lockstep.nbd.tls;

import org.jspecify.annotations.NullMarked;
