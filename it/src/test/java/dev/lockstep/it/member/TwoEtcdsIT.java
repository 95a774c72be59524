package dev.lockstep.it.member;

import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Link;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Nodes that reach different etcd clusters with the same cluster ID.
@NeedsPeers
class TwoEtcdsIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String DIFFERENT = "different etcd clusters";

    @TempDir
    Path directory;

    private final List<ReplicaNode> running = new ArrayList<>();

    @AfterEach
    void crashAll() throws IOException {
        for (ReplicaNode node : running) {
            node.crash();
        }
    }

    /// @param later whether the secondary shares the primary's cluster at first, and then falls back to the other
    @ParameterizedTest
    @CsvSource({"false, false", "true, false", "false, true", "true, true"})
    void both_report_it_and_the_secondary_is_promoted_only_by_force(boolean members, boolean later) throws Exception {
        try (Etcd first = new Etcd(directory);
                Etcd second = first.startNamesake();
                Link link = new Link(first.port())) {
            ReplicaNode a = start("a", "b", members, "127.0.0.1:" + first.port());
            ReplicaNode b = start(
                    "b", "a", members, (later ? "127.0.0.1:" + link.port() + "," : "") + "127.0.0.1:" + second.port());
            a.failover(FailoverTo.LATEST, !members);
            await().atMost(TIMEOUT)
                    .until(() ->
                            a.status().state() == State.RUNNING && b.status().state() == State.RUNNING);
            if (later) {
                await().atMost(TIMEOUT)
                        .until(() -> b.membership().stream()
                                .allMatch(it -> it.inSync().contains("b")));
                link.cut();
            } else {
                awaitReport(a);
                assertRejected(DIFFERENT, a::switchover);
            }
            awaitReport(b);

            running.remove(a);
            a.crash();
            // A member learns from its own cluster that it has entered the in-sync set.
            String reason = members && !later ? "--force" : DIFFERENT;
            await().atMost(TIMEOUT)
                    .untilAsserted(() -> assertRejected(reason, () -> b.failover(FailoverTo.LATEST, false)));
            assertEquals(Role.SECONDARY, b.status().role());
            await().atMost(TIMEOUT).ignoreExceptions().untilAsserted(() -> b.failover(FailoverTo.LATEST, true));
            assertEquals(Role.PRIMARY, b.status().role());
        }
    }

    private static void awaitReport(ReplicaNode node) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String error = String.valueOf(node.status().error());
            assertTrue(error.contains(DIFFERENT), error);
        });
    }

    private ReplicaNode start(String name, String peer, boolean members, String etcd) throws Exception {
        Path disk = Files.write(directory.resolve(name + ".raw"), new byte[1 << 20]);
        NodeOptions.Builder options = NodeOptions.builder("vm1", Disks.lone(disk, "raw"))
                .mode(Mode.SYNC)
                .export(socket(name, "guest"))
                .listen(socket(name, "target"))
                .monitor(socket(name, "monitor"))
                .heartbeatTimeout(Duration.ofSeconds(2))
                .arbiter(ArbiterOptions.parse("etcd://" + etcd, null, null, null));
        ReplicaNode node = ReplicaNode.start((members
                        ? options.members(name, List.of(member("a"), member("b")))
                        : options.peer(new NbdUri(socket(peer, "target"), "vm1"), socket(peer, "monitor")))
                .build());
        running.add(node);
        return node;
    }

    private Member member(String name) {
        return new Member(
                name, socket(name, "target").toString(), socket(name, "monitor").toString());
    }

    private Address socket(String name, String kind) {
        return new Address.Unix(directory.resolve(name + "." + kind));
    }
}
