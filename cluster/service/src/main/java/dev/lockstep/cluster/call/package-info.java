/// The commands of a host's monitor, and the connections over which clients and other hosts call them.
///
/// Each is declared once, as a [Call]. The declaration yields both the server's command and the client's request.
@NullMarked
package dev.lockstep.cluster.call;

import org.jspecify.annotations.NullMarked;
