package dev.lockstep.cluster.access;

import dev.lockstep.block.DirectorySync;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A host's key file, and the certificates for etcd that follow from it.
///
/// @param certificates their directory; null if the cluster uses an existing etcd
/// @param address the host's IP address
/// @param serviceGroup the group that may read the service's secrets; null for none
/// @param etcdGroup the group that may read the key of etcd's member; null for none
public record KeyFiles(
        Path keyFile,
        @Nullable Path certificates,
        String address,
        @Nullable String serviceGroup,
        @Nullable String etcdGroup) {
    /// Lists further IP addresses for the member's certificate, one a line. `cluster set-address` writes it.
    public static final String SOURCES = "source-addresses";

    private static final String MEMBER_KEY = "server-key.pem";

    /// Exists while the certificates may not match each other or the key file.
    private static final String UNFINISHED = "unfinished";

    /// Writes all files. If that is interrupted, [#isUnfinished] holds until the next call.
    public void write(SetupFiles files, KeyRing ring) throws IOException {
        if (certificates == null) {
            files.writeSecret(keyFile, ring.text(), serviceGroup);
            return;
        }
        Path marker = certificates.resolve(UNFINISHED);
        files.write(marker, "");
        files.writeSecret(keyFile, ring.text(), serviceGroup);
        StringBuilder authorities = new StringBuilder();
        for (ClusterKey key : ring.all()) {
            authorities.append(new EtcdCertificates(key, address).authorityCertificate());
        }
        files.write(certificates.resolve("ca-cert.pem"), authorities.toString());
        EtcdCertificates issuer = new EtcdCertificates(ring.current(), address);
        files.write(certificates.resolve("client-cert.pem"), issuer.hostCertificate(List.of()));
        files.writeSecret(certificates.resolve("client-key.pem"), issuer.hostKey(), serviceGroup);
        if (hasMember()) {
            writeMember(files, ring.current());
        }
        Files.delete(marker);
        DirectorySync.parentOf(marker);
    }

    /// Writes the certificate of this host's member of etcd, which [#write] then keeps current.
    public void writeMember(SetupFiles files, ClusterKey key) throws IOException {
        if (certificates == null) {
            throw new IllegalStateException("Lockstep has not configured this etcd");
        }
        EtcdCertificates issuer = new EtcdCertificates(key, address);
        Path sources = certificates.resolve(SOURCES);
        files.write(
                certificates.resolve("server-cert.pem"),
                issuer.hostCertificate(Files.exists(sources) ? Files.readAllLines(sources) : List.of()));
        files.writeSecret(certificates.resolve(MEMBER_KEY), issuer.hostKey(), etcdGroup);
    }

    /// Returns the directory of the [VolumeKey]s.
    public Path volumeKeys() {
        return keyFile.toAbsolutePath().resolveSibling("cluster.volume-keys");
    }

    /// Whether a member of etcd has been configured on this host.
    public boolean hasMember() {
        return certificates != null && Files.exists(certificates.resolve(MEMBER_KEY));
    }

    public boolean isUnfinished() {
        return certificates != null && Files.exists(certificates.resolve(UNFINISHED));
    }
}
