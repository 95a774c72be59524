package dev.lockstep.unix;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.Slow;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.management.ManagementFactory;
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
}
