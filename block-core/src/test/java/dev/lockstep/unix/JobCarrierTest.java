package dev.lockstep.unix;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Waiter;
import dev.lockstep.block.file.IoPool;
import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Phaser;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class JobCarrierTest {
    private final IoPool pool = new IoPool();
    private final Semaphore hung = new Semaphore(0);
    private final Queue<Thread> carriers = new ConcurrentLinkedQueue<>();

    /// Carries a request on a new thread, and returns whether it was still carried at its end.
    private boolean carry(Executable request) throws Exception {
        CompletableFuture<Boolean> end = new CompletableFuture<>();
        Thread carrier = Thread.ofPlatform()
                .daemon()
                .unstarted(() -> JobCarrier.carry(
                        () -> {
                            try {
                                request.execute();
                            } catch (Throwable e) {
                                end.completeExceptionally(e);
                            }
                        },
                        end::complete));
        carriers.add(carrier);
        carrier.start();
        return end.get(30, TimeUnit.SECONDS);
    }

    private void call(Runnable call) {
        try {
            boolean _ = pool.call(() -> {
                call.run();
                return true;
            });
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }

    private static void runTogether(List<Runnable> tasks) throws InterruptedException {
        for (Thread thread : tasks.stream().map(Thread::startVirtualThread).toList()) {
            thread.join();
        }
    }

    @AfterEach
    void end() throws InterruptedException {
        hung.release(100);
        for (Thread carrier : carriers) {
            assertTrue(carrier.join(Duration.ofSeconds(30)), "a carrier outlives its request");
        }
    }

    /// The watchdog closes a carrier that the machine's load has delayed, so the test tries again.
    @Test
    void the_carrier_makes_the_call_and_then_waits_for_the_peer() {
        await().until(() -> {
            Queue<String> steps = new ConcurrentLinkedQueue<>();
            carriers.clear();
            Runnable wait = () -> steps.add("wait " + carriers.contains(Thread.currentThread()));
            Runnable call = () -> steps.add("call " + carriers.contains(Thread.currentThread()));
            return carry(() -> runTogether(List.of(() -> JobCarrier.tryWait(wait), () -> call(call))))
                    && List.copyOf(steps).equals(List.of("call true", "wait true"));
        });
    }

    /// A peer's second request is sent when its first has been awaited, so the peers must take turns.
    @Test
    void the_round_trips_to_several_peers_overlap() {
        await().until(() -> {
            Queue<String> steps = new ConcurrentLinkedQueue<>();
            Runnable peer = () -> {
                JobCarrier.tryWait(() -> steps.add("first"));
                JobCarrier.tryWait(() -> steps.add("second"));
            };
            return carry(() -> runTogether(List.of(peer, peer)))
                    && List.copyOf(steps).equals(List.of("first", "first", "second", "second"));
        });
    }

    @Test
    void calls_overlap() throws Exception {
        Phaser all = new Phaser(3);
        Runnable call = () -> call(all::arriveAndAwaitAdvance);
        boolean _ = carry(() -> runTogether(List.of(call, call, call)));
        assertEquals(1, all.getPhase());
    }

    /// The first call is passed on for the second, and the third at the end of the request.
    @Test
    void no_call_is_lost_at_the_limit_of_threads() throws Exception {
        Semaphore ended = new Semaphore(0);
        Runnable start = () -> {
            try {
                JobCarrier.startCall(ended::release, _ -> {
                    throw new OutOfMemoryError("unable to create native thread");
                });
            } catch (OutOfMemoryError _) {
                // The watchdog has closed the carrier, so the caller receives the error.
                ended.release();
            }
        };
        boolean _ = carry(() -> {
            start.run();
            start.run();
            ended.acquire(2);
            start.run();
        });
        assertTrue(ended.tryAcquire(30, TimeUnit.SECONDS));
    }

    @Test
    void a_request_abandons_a_call_that_holds_its_carrier() throws Exception {
        assertFalse(carry(() -> {
            AbandonableCalls.Call call = () -> call(hung::acquireUninterruptibly);
            var failure =
                    assertThrows(BlockException.class, () -> new AbandonableCalls().run(Duration.ofMillis(10), call));
            assertEquals(BlockException.Kind.TIMEOUT, failure.kind());
        }));
    }

    @Test
    void a_virtual_thread_that_never_parks_delays_the_others_only_briefly() throws Exception {
        AtomicBoolean isDone = new AtomicBoolean();
        Runnable pinned = () -> {
            while (!isDone.get()) {
                Thread.onSpinWait();
            }
        };
        Runnable other = () -> {
            JobCarrier.tryWait(() -> {});
            call(() -> isDone.set(true));
        };
        boolean _ = carry(() -> runTogether(List.of(other, pinned)));
        assertTrue(isDone.get());
    }

    @Test
    void a_virtual_thread_outlives_the_request_that_has_started_it() throws Exception {
        AtomicInteger steps = new AtomicInteger();
        boolean _ = carry(() -> Thread.startVirtualThread(() -> {
            hung.acquireUninterruptibly();
            call(steps::incrementAndGet);
            steps.addAndGet(JobCarrier.isCurrent() ? 0 : 1);
        }));
        hung.release();
        await().until(() -> steps.get() == 2);
    }

    /// The seed chooses the steps, but not how the threads interleave.
    @Test
    void no_step_is_lost() throws Exception {
        Random random = Seeds.scrambled(Seeds.get());
        for (int round = Rounds.of(300); round > 0; round--) {
            AtomicInteger steps = new AtomicInteger();
            List<Runnable> tasks = Stream.generate(() -> random.ints(4, 0, 4).toArray())
                    .limit(3)
                    .<Runnable>map(kinds -> () -> {
                        for (int kind : kinds) {
                            step(kind);
                            steps.incrementAndGet();
                        }
                    })
                    .toList();
            boolean _ = carry(() -> runTogether(tasks));
            assertEquals(12, steps.get());
        }
    }

    private void step(int kind) {
        Semaphore done = new Semaphore(0);
        switch (kind) {
            case 0 -> call(() -> {});
            case 1 -> JobCarrier.tryWait(() -> {});
            case 2 -> new Waiter().await(() -> false, 1000);
            default -> {
                IoPool.start(done::release);
                done.acquireUninterruptibly();
            }
        }
    }
}
