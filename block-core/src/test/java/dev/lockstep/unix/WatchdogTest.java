package dev.lockstep.unix;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.Waiter;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.management.ManagementFactory;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import jdk.management.VirtualThreadSchedulerMXBean;
import org.junit.jupiter.api.Test;

class WatchdogTest {
    private static final int EFD_SEMAPHORE = 1;

    @Test
    void an_interrupt_does_not_end_the_pauses_between_samples() {
        Watchdog.start();
        Thread watchdog = Thread.getAllStackTraces().keySet().stream()
                .filter(it -> it.getName().equals("lockstep-watchdog"))
                .findAny()
                .orElseThrow();
        watchdog.interrupt();
        await().until(() -> !watchdog.isInterrupted() && watchdog.getState() == Thread.State.TIMED_WAITING);
    }

    @Slow
    @Test
    void blocked_carriers_are_replaced_until_their_calls_return() throws Exception {
        Watchdog.start();
        var scheduler = ManagementFactory.getPlatformMXBean(VirtualThreadSchedulerMXBean.class);
        int usual = scheduler.getParallelism();
        int calls = usual + 40;
        int event = Libc.call("eventfd", 0, EFD_SEMAPHORE);
        AtomicInteger blocked = new AtomicInteger();
        try {
            for (int count = 0; count < calls; count++) {
                Thread.startVirtualThread(() -> {
                    blocked.incrementAndGet();
                    try (Arena arena = Arena.ofConfined()) {
                        Libc.call(
                                "eventfd_read",
                                event,
                                arena.allocate(Long.BYTES).address());
                    }
                    blocked.decrementAndGet();
                });
            }
            await().until(() -> blocked.get() == calls);
            Thread.startVirtualThread(() -> {}).join();
        } finally {
            Libc.call("eventfd_write", event, calls);
        }
        await().until(() -> blocked.get() == 0 && scheduler.getParallelism() <= usual);
        Libc.call("close", event);
    }

    /// Waits for a time-out while all carriers are occupied, which makes the watchdog ask for their CPU times.
    static final class BusyProcess {
        private BusyProcess() {}

        public static void main(String[] arguments) {
            Thread.startVirtualThread(() -> {
                while (true) {
                    Thread.onSpinWait();
                }
            });
            for (int round = 0; round < 5; round++) {
                boolean _ =
                        new Waiter().await(() -> false, Duration.ofMillis(300).toNanos());
            }
        }
    }

    /// A sample fails in the same way if the process has no descriptor left to load the module's library.
    @Slow
    @Test
    void time_outs_fire_after_a_sample_has_failed() throws Exception {
        Process process = new ProcessBuilder(
                        Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                        "--limit-modules=java.base",
                        "-Djdk.virtualThreadScheduler.parallelism=1",
                        "-cp",
                        System.getProperty("java.class.path"),
                        BusyProcess.class.getName())
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        try {
            assertTrue(process.waitFor(20, TimeUnit.SECONDS), "a time-out has not fired");
            assertEquals(0, process.exitValue());
        } finally {
            process.destroyForcibly();
        }
    }
}
