package dev.lockstep.colo.vm.qemu;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// An idle process and a monitor in this JVM stand in for QEMU.
class QemuTest {
    @Test
    void closing_processes_the_events_that_qemu_sent_before_it_was_killed(@TempDir Path directory) throws Exception {
        Path control = directory.resolve("control");
        CompletableFuture<Duration> paused = new CompletableFuture<>();
        CompletableFuture<Boolean> mayRead = new CompletableFuture<>();
        Qemu qemu;
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(1, 2, 3), InstantSource.system())) {
            monitor.listen(new Address.Unix(control));
            qemu = new Qemu(List.of("sleep", "600"), control, Duration.ofMinutes(1));
            qemu.onPause(length -> {
                paused.complete(length);
                mayRead.join();
            });
            monitor.event("STOP", Json.object());
            monitor.event("RESUME", Json.object());
            paused.join();
            monitor.event("SHUTDOWN", Json.object().put("reason", "guest-shutdown"));
        }
        FutureTask<Boolean> poweredOff = new FutureTask<>(() -> {
            qemu.close();
            return qemu.isPoweredOff();
        });
        Thread closing = Thread.ofVirtual().start(poweredOff);
        await().until(() -> !closing.isAlive() || closing.getState() == Thread.State.TIMED_WAITING);
        mayRead.complete(true);
        assertTrue(poweredOff.get());
    }
}
