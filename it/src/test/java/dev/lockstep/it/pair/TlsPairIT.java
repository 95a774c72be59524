package dev.lockstep.it.pair;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Certificates;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Link;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Shipped;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests a pair whose nodes connect over TLS, on addresses that other hosts can also reach. Both nodes have the
/// [Shipped] JVM options.
@NeedsPeers
class TlsPairIT {
    @TempDir
    private Path directory;

    /// What the secondary has sent on each replication connection, in hexadecimal.
    private final Map<Object, String> replies = new ConcurrentHashMap<>();

    @Test
    void a_pair_with_certificates_replicates_and_fails_over() throws Exception {
        Path pki = Files.createDirectory(directory.resolve("pki"));
        Certificates.create(pki, "ca");
        Certificates.create(pki, "server", "-addext", "subjectAltName=IP:127.0.0.1");
        Certificates.create(pki, "client");
        replicates("--tls-certificates", pki.toString());
    }

    @Test
    void a_pair_with_pre_shared_keys_replicates_and_fails_over() throws Exception {
        Path keys = Files.writeString(directory.resolve("keys.psk"), "qemu:00112233445566778899\n");
        replicates("--tls-psk", keys.toString());
    }

    private void replicates(String option, String credentials) throws Exception {
        try (Pair pair = new Pair(directory, 16 << 20);
                Link link = new Link(pair.targetPort(), this::recordReplies);
                Lockstep secondary = startSecondary(pair, option, credentials)) {
            String target = "nbd://127.0.0.1:%d/%s".formatted(link.port(), Pair.NAME);
            Lockstep primary = pair.startPrimary(
                    Shipped.ENVIRONMENT, "--secondary", target, "--sync", "none", option, credentials);
            Guest.run(primary.uri(), "write -P 1 0 1M", "write -P 2 4M 64k");
            pair.checkpoint();
            Guest.run(primary.uri(), "write -P 9 0 512k");
            Shipped.assertAesGcm(replies.values().toString());
            assertPlaintextIsRejected(pair);
            primary.kill9();
            pair.failover("--to", "checkpoint", option, credentials).expectSuccess();
            Guest.run(secondary.uri(), "read -P 1 0 1M", "read -P 2 4M 64k", "write -P 4 1M 4k");
            assertEquals(0, secondary.terminate(), secondary::errors);
        }
    }

    private static Lockstep startSecondary(Pair pair, String option, String credentials) {
        String listen = "0.0.0.0:" + pair.targetPort();
        String monitor = pair.secondaryMonitor().replace("127.0.0.1", "0.0.0.0");
        String[] options = {option, credentials, "--listen", listen, "--monitor", monitor, Pair.HEARTBEAT_TIMEOUT};
        return Lockstep.start(Shipped.ENVIRONMENT, pair.secondaryCommand(options));
    }

    private Link.Tap recordReplies() {
        Object connection = new Object();
        return (toTarget, data) -> {
            if (!toTarget) {
                replies.merge(connection, HexFormat.of().formatHex(data), String::concat);
            }
            return data;
        };
    }

    private static void assertPlaintextIsRejected(Pair pair) {
        String target = "nbd://127.0.0.1:%d/%s".formatted(pair.targetPort(), Pair.NAME);
        Peer.Result info = Peer.run("nbdinfo", target);
        assertFalse(info.exit() == 0, info::output);
        assertTrue((info.output() + info.errors()).contains("TLS"), info::errors);
        Peer.Result status = Lockstep.run("colo", "status", "--monitor", pair.secondaryMonitor());
        assertFalse(status.exit() == 0, status::output);
    }
}
