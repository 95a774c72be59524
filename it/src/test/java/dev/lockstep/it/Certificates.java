package dev.lockstep.it;

import java.nio.file.Path;
import java.util.Arrays;
import java.util.stream.Stream;

/// Creates X.509 certificates with OpenSSL.
public final class Certificates {
    private Certificates() {}

    /// Creates a certificate signed by the directory's CA, or the CA itself.
    public static void create(Path directory, String name, String... more) {
        String[] own = name.equals("ca")
                ? new String[] {}
                : new String[] {"-CA", directory + "/ca-cert.pem", "-CAkey", directory + "/ca-key.pem"};
        String[] common = {
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-days",
            "30",
            "-subj",
            "/CN=" + name,
            "-keyout",
            "%s/%s-key.pem".formatted(directory, name),
            "-out",
            "%s/%s-cert.pem".formatted(directory, name)
        };
        Peer.run(Stream.of(common, own, more).flatMap(Arrays::stream).toArray(String[]::new))
                .expectSuccess();
    }
}
