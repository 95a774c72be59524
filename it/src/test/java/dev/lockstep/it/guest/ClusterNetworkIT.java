package dev.lockstep.it.guest;

import static dev.lockstep.it.guest.ClusterGuestStages.concurrently;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Host;
import dev.lockstep.it.Hosts;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Stages;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.MethodOrderer;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.TestMethodOrder;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Carries out `docs/cluster-network.md` on three [Hosts] with two networks, each with a member of etcd.
@NeedsRoot
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@TestMethodOrder(MethodOrderer.OrderAnnotation.class)
class ClusterNetworkIT {
    private static final Guide GUIDE = Guide.read("cluster-network").and("cluster");
    private static final List<String> NAMES = List.of("alpha", "bravo", "charlie");
    private static final List<String> VOLUMES = List.of("triple", "single");
    private static final long DATA_BYTES = 256 << 20;
    private static final int BLOCK_BYTES = 512;

    @SuppressWarnings("NullAway.Init")
    private Hosts hosts;

    /// The number of blocks that both volumes have acknowledged. Each holds its number plus one.
    private int written;

    @RegisterExtension
    final Stages stages = new Stages(() -> all().forEach(host -> System.out.println(host.attempt(
                    "journalctl -n 60 -u 'lockstep*'; journalctl -n 20 -u etcd; timeout 20 lockstep cluster status")
            .output())));

    @BeforeAll
    void boot(@TempDir Path temporary) {
        hosts = Hosts.withPackage(temporary, NAMES.toArray(String[]::new));
    }

    @AfterAll
    void removeHosts() {
        hosts.close();
    }

    @Test
    @Order(1)
    void a_cluster_forms_on_the_general_network() throws Exception {
        String install =
                Guide.read("install").get("apt-get install").lines().findFirst().orElseThrow();
        concurrently(all(), host -> host.run(install + "\n" + GUIDE.get("apt-get install")));
        Host alpha = hosts.get("alpha");
        String join = ClusterGuestStages.joinCommand(alpha.run(GUIDE.get("lockstep cluster init")));
        all().subList(1, 3).forEach(host -> host.run(join));
        alpha.run("""
                lockstep cluster status --wait
                lockstep cluster set --scrub-interval 0
                head -c %d /dev/urandom >data.raw
                lockstep volume create triple --from data.raw -f raw
                lockstep volume create single 16M --replicas 1""".formatted(DATA_BYTES));
        NAMES.forEach(name -> hosts.rig("plug", name).expectSuccess());
    }

    @Test
    @Order(2)
    @Timeout(600)
    void it_moves_to_the_storage_network_under_load_without_a_full_resync() throws Exception {
        Host alpha = hosts.get("alpha");
        assertRejected(alpha, "10.1.0.11", "does not have that address");
        follow(alpha, "ip address add 10.1.0.11/24 dev eth1");
        assertRejected(alpha, "10.1.0.11 --force", "bravo cannot connect to 10.1.0.11:");
        all().subList(1, 3).forEach(host -> follow(host, "ip address add 10.1.0.11/24 dev eth1"));
        for (Host host : all()) {
            if (host.name().equals("charlie")) {
                host.run("ip address flush dev eth0");
            }
            writeDuring(hosts.get(host.equals(alpha) ? "bravo" : "alpha"), () -> {
                follow(host, "lockstep cluster set-address");
                follow(host, "lockstep cluster status --wait");
            });
            long transferred = transferredBytes(host);
            assertTrue(transferred < DATA_BYTES / 2, host.name() + " has transferred " + transferred);
        }
        all().forEach(host -> host.setConnected(false));
        writeDuring(hosts.get("charlie"), () -> alpha.run("lockstep volume verify triple"));
        all().forEach(host -> assertTrue(transferredBytes(host) > DATA_BYTES, "a full pass would not have shown"));
        assertWritten();
    }

    /// The files of alpha and bravo still list members of etcd in the general network.
    @Test
    @Order(3)
    void all_hosts_restart_without_the_general_network() throws Exception {
        concurrently(all(), host -> host.run("systemctl stop lockstep@cluster etcd"));
        concurrently(all(), host -> host.run("systemctl start lockstep@cluster etcd"));
        Host alpha = hosts.get("alpha");
        follow(alpha, "lockstep cluster status --wait");
        assertWritten();

        String processes = "systemctl show -p MainPID etcd lockstep@cluster";
        String before = alpha.run(processes);
        follow(alpha, "lockstep cluster set-address");
        assertEquals(before, alpha.run(processes));
        assertEquals("", alpha.attempt("grep -rF 10.0.0. /etc/lockstep").output());
    }

    @Test
    @Order(4)
    @Timeout(600)
    void all_hosts_lose_their_addresses_at_once() throws Exception {
        concurrently(all(), host -> {
            host.run(
                    adapt(
                            host,
                            "systemctl stop lockstep@cluster etcd; ip link del eth1; ip address replace 10.0.0.11/24 dev eth0"));
            host.setConnected(true);
        });
        Host alpha = hosts.get("alpha");
        assertEquals(1, alpha.attempt("systemctl start lockstep@cluster").exit());
        alpha.eventually("journalctl -u lockstep@cluster | grep 'run `lockstep cluster set-address NEW_IP`'");
        assertRejected(alpha, "10.0.0.11", "add the old ones again");

        concurrently(all(), host -> follow(host, "ip address add 10.1.0.11/24 dev eth0"));
        for (Host host : all()) {
            follow(host, "lockstep cluster status --wait");
            host.run(adapt(host, "lockstep cluster set-address 10.0.0.11"));
        }
        all().forEach(host -> follow(host, "ip address del"));
        writeDuring(alpha, () -> follow(alpha, "lockstep cluster status --wait"));
        assertWritten();
    }

    private List<Host> all() {
        return NAMES.stream().map(hosts::get).toList();
    }

    private static void follow(Host host, String start) {
        host.run(adapt(host, GUIDE.get(start)));
    }

    /// Replaces the addresses of alpha with those of a host.
    private static String adapt(Host host, String commands) {
        return commands.replace(".0.11", ".0." + (11 + NAMES.indexOf(host.name())));
    }

    private static void assertRejected(Host host, String arguments, String cause) {
        Peer.Result result = host.attempt("lockstep cluster set-address " + arguments);
        assertTrue(result.exit() == 1 && result.errors().contains(cause), result::toString);
    }

    /// Returns how much a host's service has read and written since its start.
    private static long transferredBytes(Host host) {
        return host.run("grep char /proc/$(systemctl show -P MainPID lockstep@cluster)/io | cut -d' ' -f2")
                .lines()
                .mapToLong(Long::parseLong)
                .sum();
    }

    private static RemoteDevice open(Host host, String volume) throws IOException {
        NbdUri uri = new NbdUri(new Address.Unix(host.file("/run/lockstep/cluster.sock")), volume);
        return RemoteDevice.open(RemoteOptions.of(uri).withDeadlines(Host.TIMEOUT, Host.TIMEOUT));
    }

    private void writeDuring(Host client, Runnable commands) throws Exception {
        try (RemoteDevice triple = open(client, "triple");
                RemoteDevice single = open(client, "single");
                ExecutorService thread = Executors.newSingleThreadExecutor()) {
            Future<?> operator = thread.submit(commands);
            await().atMost(Host.TIMEOUT)
                    .pollInSameThread()
                    .pollInterval(Duration.ofMillis(50))
                    .until(() -> {
                        for (RemoteDevice disk : List.of(triple, single)) {
                            disk.write(
                                    (long) written * BLOCK_BYTES,
                                    ByteBuffer.allocate(BLOCK_BYTES).putInt(0, written + 1),
                                    Set.of());
                        }
                        written++;
                        return operator.isDone();
                    });
            operator.get();
        }
    }

    private void assertWritten() throws IOException {
        for (Host host : all()) {
            for (String volume : VOLUMES) {
                ByteBuffer blocks = ByteBuffer.allocate(written * BLOCK_BYTES);
                try (RemoteDevice disk = open(host, volume)) {
                    disk.read(0, blocks);
                }
                for (int block = 0; block < written; block++) {
                    assertEquals(block + 1, blocks.getInt(block * BLOCK_BYTES), volume + " on " + host.name());
                }
            }
        }
    }
}
