package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// A Linux guest whose `/dev/vda` is a vhost-user-blk device with one queue for each processor.
public final class VhostGuest implements AutoCloseable {
    public static final Duration TIMEOUT = Duration.ofMinutes(2);

    private final int processors;
    private Path socket;
    private KernelGuest guest;

    public VhostGuest(Path socket, int processors) {
        this.processors = processors;
        this.socket = socket;
        guest = KernelGuest.boot(options(socket));
    }

    /// Runs qemu-io commands through libblkio, which nbdkit's plugin uses. They must succeed.
    public static void runLibblkio(Path socket, String... commands) {
        String script = Stream.of(commands)
                .map(command -> " -c '" + command + "'")
                .collect(Collectors.joining("", "qemu-io -f raw -d unmap \"$uri\"", ""));
        Debian13.run("nbdkit", "-U", "-", "blkio", "virtio-blk-vhost-user", "path=" + socket, "--run", script)
                .expectSuccess();
    }

    private String[] options(Path socket, String... more) {
        List<String> options = new ArrayList<>(List.of(
                "-smp",
                String.valueOf(processors),
                "-object",
                "memory-backend-memfd,id=memory,size=384M,share=on",
                "-machine",
                "memory-backend=memory",
                "-chardev",
                "socket,id=disk,reconnect-ms=200,path=" + socket,
                "-device",
                "vhost-user-blk-pci,chardev=disk",
                "-qmp",
                monitorAddress(socket) + ",server=on,wait=off"));
        options.addAll(List.of(more));
        return options.toArray(String[]::new);
    }

    private static String monitorAddress(Path socket) {
        return "unix:" + socket + ".qmp";
    }

    private static Monitor monitor(Path socket) {
        return await().atMost(TIMEOUT)
                .ignoreException(UncheckedIOException.class)
                .until(() -> new Monitor(monitorAddress(socket)), _ -> true);
    }

    /// Runs a command that must succeed, and returns what it printed.
    public String run(String command) {
        return guest.run(command).strip();
    }

    /// Returns whether a command succeeds.
    public boolean succeeds(String command) {
        return run("if { %s; } >/dev/null 2>&1; then echo yes; fi".formatted(command))
                .equals("yes");
    }

    /// Migrates the running guest to a new QEMU that uses another socket.
    public void migrateTo(Path next) {
        KernelGuest source = guest;
        guest = KernelGuest.start(options(next, "-incoming", "defer"));
        String channel = "{\"uri\": \"unix:%s.migration\"}".formatted(next);
        try (source;
                Monitor sender = monitor(socket);
                Monitor receiver = monitor(next)) {
            receiver.execute("migrate-incoming", channel);
            sender.execute("migrate-set-parameters", "{\"max-bandwidth\": 10000000000, \"downtime-limit\": 2000}");
            sender.execute("migrate", channel);
            JsonNode outcome = await().atMost(TIMEOUT)
                    .until(
                            () -> sender.execute("query-migrate", "{}"),
                            it -> Set.of("completed", "failed")
                                    .contains(it.path("status").asString()));
            assertEquals("completed", outcome.path("status").asString(), outcome::toString);
            await().atMost(TIMEOUT)
                    .until(() -> receiver.execute("query-status", "{}")
                            .path("running")
                            .asBoolean());
        }
        socket = next;
    }

    @Override
    public void close() {
        guest.close();
    }
}
