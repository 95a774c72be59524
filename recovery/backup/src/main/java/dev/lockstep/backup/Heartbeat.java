package dev.lockstep.backup;

import dev.lockstep.block.Simulation;
import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/// Renews a writer's lease in the background.
final class Heartbeat implements AutoCloseable {
    private static final int RENEWALS_PER_LEASE = 4;

    private final CountDownLatch closed = new CountDownLatch(1);
    private final Thread thread;

    Heartbeat(Interruption.Task renewal) {
        thread = Thread.ofPlatform().daemon().name("backup-lease").unstarted(() -> {
            try {
                while (!closed.await(Storage.LEASE.toMillis() / RENEWALS_PER_LEASE, TimeUnit.MILLISECONDS)) {
                    try {
                        renewal.run();
                    } catch (IOException _) {
                        // If the lease expires and another writer takes over, the commit fails.
                    }
                }
            } catch (InterruptedException _) {
                // Closed.
            }
        });
        if (!Simulation.isActive()) {
            thread.start();
        }
    }

    @Override
    public void close() {
        closed.countDown();
        thread.interrupt();
    }
}
