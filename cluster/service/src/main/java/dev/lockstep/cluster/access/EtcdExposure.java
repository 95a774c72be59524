package dev.lockstep.cluster.access;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.nbd.Address;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;

/// Recognises an existing etcd that others on the network may be able to change.
public final class EtcdExposure {
    private EtcdExposure() {}

    /// Returns a warning if a host uses a remote etcd without TLS, or without a password and a client certificate.
    public static Optional<String> warning(ArbiterOptions etcd) {
        Path certificates = etcd.certificates();
        boolean authenticates =
                etcd.user() != null || (certificates != null && Files.exists(certificates.resolve("client-cert.pem")));
        if ((certificates != null && authenticates) || etcd.members().stream().allMatch(Address::isLoopback)) {
            return Optional.empty();
        }
        String lack = certificates != null ? "authentication" : authenticates ? "TLS" : "TLS and authentication";
        return Optional.of(("etcd is used without %s, so others on its network can delete volumes, and run programs as"
                        + " root on the hosts with libvirt; make etcd require TLS and a client certificate, and set"
                        + " `etcd-certificates` on every host")
                .formatted(lack));
    }
}
