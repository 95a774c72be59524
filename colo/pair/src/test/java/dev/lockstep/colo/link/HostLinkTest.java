package dev.lockstep.colo.link;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Ports;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

class HostLinkTest {
    /// More than one exchange adds.
    private static final int VOLUMES = 300;

    private record Query(ObjectNode arguments) implements HostLink.Listener {
        @Override
        public void replied(JsonNode value, long sentNanos) {}

        @Override
        public void failed(IOException cause) {}

        @Override
        public void foundNoHost() {}
    }

    @Test
    void many_volumes_connect_to_a_starting_host_only_when_it_runs_their_replicas() throws IOException {
        Semaphore answers = new Semaphore(0);
        try (QmpServer host = monitor();
                QmpServer first = monitor();
                QmpServer others = monitor()) {
            host.offerVolumes(name -> {
                answers.acquireUninterruptibly();
                return name.equals("v0") ? first : others;
            });
            String address = host.listen(Address.loopback()).toString();
            Member member = new Member("a", "127.0.0.1:1", address);
            List<Peer> peers = IntStream.range(0, VOLUMES)
                    .mapToObj(it -> Peer.of(member, "v" + it, "", PairTls.NONE))
                    .toList();
            List<HostLink.Poll> polls = peers.stream()
                    .map(it -> HostLink.poll(it, "query", new Query(Json.object())))
                    .toList();
            try {
                boolean beforeAnswer = mayConnect(peers.getFirst());
                answers.release(Integer.MAX_VALUE);
                assertFalse(beforeAnswer);

                first.register("query", List.of(), (_, _) -> Json.object());
                await().until(() ->
                        peers.stream().filter(HostLinkTest::mayConnect).toList().equals(peers.subList(0, 1)));
                others.register("query", List.of(), (_, _) -> Json.object());
                await().until(() -> peers.stream().allMatch(HostLinkTest::mayConnect));
            } finally {
                polls.forEach(HostLink.Poll::close);
            }
        }
    }

    @Test
    void many_volumes_report_why_a_host_has_never_answered() {
        Member member = new Member("a", "127.0.0.1:1", "127.0.0.1:" + Ports.free());
        List<Peer> peers = IntStream.range(0, HostLink.CROWD_MIN)
                .mapToObj(it -> Peer.of(member, "v" + it, "", PairTls.NONE))
                .toList();
        List<HostLink.Poll> polls = peers.stream()
                .map(it -> HostLink.poll(it, "query", new Query(Json.object())))
                .toList();
        try {
            await().untilAsserted(() -> {
                IOException e = assertThrows(IOException.class, () -> HostLink.requireReachable(peers.getFirst()));
                assertTrue(String.valueOf(e.getMessage()).contains("refused"), e::getMessage);
            });
        } finally {
            polls.forEach(HostLink.Poll::close);
        }
    }

    private static QmpServer monitor() {
        return new QmpServer(new QmpServer.Version(1, 0, 0), InstantSource.system());
    }

    private static boolean mayConnect(Peer peer) {
        try {
            HostLink.requireReachable(peer);
            return true;
        } catch (IOException _) {
            return false;
        }
    }
}
