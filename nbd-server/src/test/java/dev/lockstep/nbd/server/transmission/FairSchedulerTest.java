package dev.lockstep.nbd.server.transmission;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.netty.channel.DefaultEventLoop;
import io.netty.channel.EventLoop;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/// Tests fair scheduling between connections.
class FairSchedulerTest {
    private static final int LONG = 256 << 10;

    private final Queue<String> played = new ConcurrentLinkedQueue<>();
    private final FairScheduler scheduler = new FairScheduler();
    private final Named greedy = new Named("greedy");
    private final Named modest = new Named("modest");
    private final EventLoop loop = new DefaultEventLoop();

    @AfterEach
    void stop() {
        loop.shutdownGracefully();
    }

    private final class Named implements FairScheduler.Participant {
        private final String name;

        Named(String name) {
            this.name = name;
        }

        @Override
        public void takeTurn() {
            played.add(name);
        }
    }

    private void assertShort(FairScheduler.Participant participant) {
        assertTrue(scheduler.isSpent(participant, FairScheduler.SHORT_BYTES));
        assertEquals(FairScheduler.SHORT_BYTES, scheduler.pieceBytes(participant));
    }

    private void assertLong(FairScheduler.Participant participant) {
        assertFalse(scheduler.isSpent(participant, LONG - 1));
        assertTrue(scheduler.isSpent(participant, LONG));
        assertEquals(InlineIo.PIECE_BYTES, scheduler.pieceBytes(participant));
    }

    @Test
    void a_single_connection_gets_long_turns_even_if_it_is_sometimes_idle() {
        assertLong(greedy);
        scheduler.ended(greedy, false);
        scheduler.ended(greedy, true);
        assertLong(greedy);
    }

    @Test
    void turns_are_short_while_a_lightly_loaded_connection_is_active() {
        scheduler.ended(modest, true);
        assertShort(greedy);
        scheduler.ended(greedy, true);
        assertShort(greedy);
        assertShort(modest);
    }

    @Test
    void turns_are_long_if_all_connections_are_busy() {
        scheduler.ended(greedy, false);
        scheduler.ended(modest, false);
        assertLong(greedy);
        assertLong(modest);
    }

    @Test
    void a_connection_that_is_idle_for_many_turns_is_no_longer_tracked() {
        scheduler.ended(modest, true);
        int remembered = 0;
        while (scheduler.isSpent(greedy, LONG - 1)) {
            scheduler.ended(greedy, remembered % 2 == 0);
            remembered++;
        }
        assertEquals(64, remembered);
    }

    @Test
    void connections_resume_in_fifo_order() {
        loop.execute(() -> {
            scheduler.await(greedy, loop);
            scheduler.await(modest, loop);
            scheduler.await(greedy, loop);
        });
        await().until(() -> List.copyOf(played).equals(List.of("greedy", "modest", "greedy")));
    }

    @Test
    void a_failed_turn_does_not_block_other_connections() {
        loop.execute(() -> {
            scheduler.await(
                    () -> {
                        throw new IllegalStateException("a test's failure");
                    },
                    loop);
            scheduler.await(modest, loop);
        });
        await().until(() -> played.contains("modest"));
    }
}
