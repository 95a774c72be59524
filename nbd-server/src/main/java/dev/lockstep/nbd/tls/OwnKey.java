package dev.lockstep.nbd.tls;

import java.security.PrivateKey;
import java.security.cert.X509Certificate;
import java.util.List;

/// The local private key and certificate chain.
///
/// @param chain the key's certificate, followed by any intermediate certificates
record OwnKey(PrivateKey key, List<X509Certificate> chain) {}
