package dev.lockstep.cluster.simulation;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated("holds a lock that other simulations need, until its own simulation runs")
class SimulatorTest {
    private static List<String> race(long seed) {
        List<String> trace = new ArrayList<>();
        Simulator.run(seed, trace::add, () -> {
            Semaphore turn = new Semaphore(1);
            List<Boolean> _ = Task.map(List.of("a", "b", "c", "d", "e"), name -> {
                turn.acquire();
                Time.sleep(Duration.ofHours(1));
                Simulator.current().log(name);
                turn.release();
                return true;
            });
            assertEquals(5, Duration.between(Simulator.EPOCH, Time.now()).toHours());
        });
        return trace;
    }

    @Test
    void a_seed_decides_the_order_of_threads() {
        assertEquals(race(1), race(1));
        assertNotEquals(race(1), race(2));
    }

    @Test
    void the_simulation_waits_for_a_monitor_that_a_real_thread_holds() throws Exception {
        Object monitor = new Object();
        CountDownLatch held = new CountDownLatch(1);
        AtomicReference<@Nullable Thread> simulated = new AtomicReference<>();
        Thread holder = Thread.ofPlatform().start(() -> {
            synchronized (monitor) {
                held.countDown();
                await().until(simulated::get, it -> it != null && it.getState() == Thread.State.BLOCKED);
            }
        });
        held.await();
        List<String> trace = new ArrayList<>();
        Simulator.run(1, trace::add, () -> {
            Simulator.current()
                    .after(Duration.ofSeconds(1), () -> Simulator.current().log("too early"));
            simulated.set(Thread.currentThread());
            synchronized (monitor) {
                Simulator.current().log("entered");
            }
        });
        holder.join();
        assertEquals(List.of("0 test: entered"), trace);
    }

    private record Unread(int number) {}

    @Test
    void the_simulation_waits_while_a_real_thread_prepares_to_read_json() throws Exception {
        CountDownLatch held = new CountDownLatch(1);
        AtomicReference<@Nullable Thread> simulated = new AtomicReference<>();
        Thread holder = Thread.ofPlatform().start(() -> {
            JacksonLocks.RECORDS.lock();
            try {
                held.countDown();
                await().until(simulated::get, it -> it != null && it.getState() == Thread.State.WAITING);
            } finally {
                JacksonLocks.RECORDS.unlock();
            }
        });
        held.await();
        List<String> trace = new ArrayList<>();
        Simulator.run(1, trace::add, () -> {
            Simulator.current()
                    .after(Duration.ofSeconds(1), () -> Simulator.current().log("too early"));
            simulated.set(Thread.currentThread());
            Simulator.current()
                    .log("read "
                            + RecordJson.parse("{\"number\": 7}", Unread.class).number());
        });
        holder.join();
        assertEquals(List.of("0 test: read 7"), trace);
    }

    @Test
    void a_killed_process_runs_nothing_more() {
        List<String> trace = new ArrayList<>();
        Simulator.run(1, trace::add, () -> {
            SimulatedProcess process = Simulator.current().process("host");
            process.start(
                    "parent",
                    () -> Task.run("child", () -> {
                        try {
                            Simulator.current().log("began");
                            Time.sleep(Duration.ofSeconds(2));
                        } finally {
                            Simulator.current().log("ended");
                        }
                    }));
            Time.sleep(Duration.ofSeconds(1));
            process.kill();
            Time.sleep(Duration.ofSeconds(5));
        });
        assertEquals(List.of("0 host: began"), trace);
    }

    @Test
    void a_call_that_hangs_times_out_on_virtual_time() {
        AssertionError error = assertThrows(
                AssertionError.class,
                () -> Simulator.run(1, _ -> {}, () -> {
                    boolean _ = Task.onDisk(() -> new Notifier().await(() -> false, Time.UNLIMITED))
                            .await(Duration.ofMinutes(1), "it hangs");
                }));
        assertTrue(String.valueOf(error.getMessage()).endsWith("at 60.000 s: it hangs"), error.getMessage());
    }
}
