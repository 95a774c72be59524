/// Tests of TLS, and the certificate authority that issues their certificates.
@NullMarked
package dev.lockstep.nbd.tls;

import org.jspecify.annotations.NullMarked;
