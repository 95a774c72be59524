package dev.lockstep.qmp;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

final class VolumePollsTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final QmpServer host = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    private final QmpServer volume = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    private final AtomicInteger value = new AtomicInteger();
    private final AtomicInteger runs = new AtomicInteger();
    private final Semaphore gone = new Semaphore(0);

    @SuppressWarnings("NullAway.Init")
    private QmpClient client;

    @BeforeEach
    void connect() throws Exception {
        volume.register("read", List.of(), (_, caller) -> {
            if (runs.getAndIncrement() == 0) {
                caller.whenGone(gone::release);
            }
            return Json.object().put("value", value.get());
        });
        host.offerVolumes(_ -> volume);
        client = QmpClient.connect(host.listen(Address.loopback()), TIMEOUT, new QmpClient.Listener() {});
    }

    @AfterEach
    void close() {
        client.close();
        host.close();
    }

    @Test
    void every_exchange_runs_the_poll_and_returns_only_changes() throws Exception {
        assertEquals("[{'id':7,'return':{'value':0}}]", add(false));
        assertEquals("[]", exchange("{}"));
        value.set(1);
        assertEquals("[{'id':7,'return':{'value':1}}]", exchange("{}"));
        assertEquals(3, runs.get());
        assertEquals("[{'id':7,'return':{'value':1}}]", add(false));

        assertEquals(0, gone.availablePermits());
        assertEquals("[]", exchange("{'remove':[7]}"));
        assertEquals(1, gone.availablePermits());
    }

    @Test
    void a_partial_exchange_runs_only_the_polls_of_changed_volumes() throws Exception {
        String _ = add(false);
        value.set(1);
        assertEquals("[]", exchange("{'partial':true}"));
        assertEquals(1, runs.get());
        volume.markChanged();
        assertEquals("[{'id':7,'return':{'value':1}}]", exchange("{'partial':true}"));
    }

    @Test
    void a_lazy_poll_runs_after_a_change_is_marked() throws Exception {
        String _ = add(true);
        value.set(1);
        assertEquals("[]", exchange("{}"));
        volume.markChanged();
        assertEquals("[{'id':7,'return':{'value':1}}]", exchange("{}"));
    }

    @Test
    void a_poll_reports_a_stopped_node_and_ends_with_its_connection() throws Exception {
        String _ = add(true);
        volume.close();
        assertTrue(exchange("{}").contains("has stopped"));
        client.close();
        assertTrue(gone.tryAcquire(TIMEOUT.toSeconds(), TimeUnit.SECONDS));
    }

    private String add(boolean lazy) throws IOException, InterruptedException {
        return exchange("{'add':[{'id':7,'volume':'vm1','execute':'read','arguments':{},'lazy':%b}]}".formatted(lazy));
    }

    private String exchange(String arguments) throws IOException, InterruptedException {
        ObjectNode request = (ObjectNode) Json.parse(arguments.replace('\'', '"'));
        return client.execute(VolumePolls.COMMAND, request, TIMEOUT).toString().replace('"', '\'');
    }
}
