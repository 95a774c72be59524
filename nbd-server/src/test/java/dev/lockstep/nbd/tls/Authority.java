package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/// A certificate authority for tests, stored in its own directory. It uses GnuTLS certtool, so its files match
/// those of QEMU and nbdkit users.
public final class Authority {
    /// The names of a server on this host.
    private static final List<String> LOCALHOST =
            List.of("cn = \"localhost\"", "dns_name = \"localhost\"", "ip_address = \"127.0.0.1\"");

    private final Path directory;

    private Authority(Path directory) {
        this.directory = directory;
    }

    /// Creates an authority in `directory`.
    public static Authority in(Path directory) throws Exception {
        Authority made = new Authority(Files.createDirectories(directory));
        made.newKey("ca", "ecdsa");
        made.certtool(
                made.template("ca", "cn = \"CA of a test\"", "ca", "cert_signing_key", "crl_signing_key"),
                "--generate-self-signed",
                "--load-privkey",
                made.file("ca-key.pem"),
                "--outfile",
                made.file("ca-cert.pem"));
        return made;
    }

    /// Returns the directory of the authority's own files.
    public Path directory() {
        return directory;
    }

    /// Writes the CA certificate and a server certificate for this host to a directory.
    public Path server(Path to) throws Exception {
        return issue(to, "server", "ecdsa", LOCALHOST.toArray(String[]::new));
    }

    /// Adds a client certificate to a directory.
    public Path client(Path to, String name) throws Exception {
        return issue(to, "client", "ecdsa", "cn = \"%s\"".formatted(name));
    }

    /// Issues a certificate under the file names that QEMU expects.
    ///
    /// @param end `server` or `client`
    /// @param keyType the key type for certtool
    /// @param lines the lines of the certtool template
    public Path issue(Path to, String end, String keyType, String... lines) throws Exception {
        Files.createDirectories(to);
        newKey(end, keyType);
        List<String> all = new ArrayList<>(Arrays.asList(lines));
        all.add("tls_www_" + end);
        all.add("signing_key");
        certtool(
                template(end, all.toArray(String[]::new)),
                "--generate-certificate",
                "--load-ca-certificate",
                file("ca-cert.pem"),
                "--load-ca-privkey",
                file("ca-key.pem"),
                "--load-privkey",
                file(end + "-key.pem"),
                "--outfile",
                file(end + "-cert.pem"));
        for (String name : List.of("ca-cert.pem", end + "-cert.pem", end + "-key.pem")) {
            Path made = Files.createTempFile(to, name, ".new");
            Files.copy(directory.resolve(name), made, StandardCopyOption.REPLACE_EXISTING);
            Files.move(made, to.resolve(name), StandardCopyOption.ATOMIC_MOVE);
        }
        return to;
    }

    /// Writes `ca-crl.pem` to a directory. The list either revokes that directory's client certificate or is empty.
    public void revoke(Path to, boolean client) throws Exception {
        List<String> command = new ArrayList<>(List.of(
                "--generate-crl",
                "--load-ca-certificate",
                file("ca-cert.pem"),
                "--load-ca-privkey",
                file("ca-key.pem"),
                "--outfile",
                to.resolve("ca-crl.pem").toString()));
        if (client) {
            command.addAll(
                    List.of("--load-certificate", to.resolve("client-cert.pem").toString()));
        }
        certtool(template("crl", "crl_next_update = 30", "crl_number = 5"), command.toArray(String[]::new));
    }

    /// Returns a certificate's subject in the form that Lockstep's server uses.
    public static String subject(Path certificate) throws IOException {
        return DistinguishedName.format(Pem.certificates(certificate).getFirst().getSubjectX500Principal());
    }

    private void newKey(String end, String type) throws Exception {
        List<String> command = new ArrayList<>(
                List.of("certtool", "--generate-privkey", "--key-type", type, "--outfile", file(end + "-key.pem")));
        if (type.equals("ecdsa")) {
            command.addAll(List.of("--curve", "secp256r1"));
        } else if (type.equals("rsa")) {
            command.addAll(List.of("--bits", "2048"));
        }
        run(command);
    }

    private String file(String name) {
        return directory.resolve(name).toString();
    }

    private Path template(String name, String... lines) throws IOException {
        return Files.writeString(
                directory.resolve(name + ".template"),
                String.join("\n", lines)
                        + (Arrays.stream(lines).anyMatch(line -> line.startsWith("expiration"))
                                ? "\n"
                                : "\nexpiration_days = 30\n"));
    }

    private void certtool(Path template, String... arguments) throws Exception {
        List<String> command = new ArrayList<>(List.of("certtool", "--template", "" + template));
        command.addAll(Arrays.asList(arguments));
        run(command);
    }

    static void run(List<String> command) throws Exception {
        Process process;
        try {
            process = new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new IOException(command.getFirst() + " is missing: apt-get install gnutls-bin openssl", e);
        }
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.waitFor() != 0) {
            throw new IOException(String.join(" ", command) + ": " + output);
        }
    }
}
