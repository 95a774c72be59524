package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.MemoryCgroup;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Runs each server and tool in a cgroup of 256 MiB, with more in flight than that.
@NeedsRoot
class SmallHostIT {
    private static final long LIMIT_BYTES = 256 << 20;
    private static final int DISK_MIB = 320;
    private static final Duration CLIENT_TIMEOUT = Duration.ofMinutes(4);

    /// For each request size, ten clients write their 32 MiB of the disk at once and read them back. Every second
    /// client uses simple replies, which cannot be sent in pieces.
    private static final String CLIENTS = """
            import nbd, random, sys
            from concurrent.futures import ThreadPoolExecutor
            M = 1 << 20
            random.seed(int(sys.argv[2]))
            noise = random.randbytes(33 * M)
            def connect(n):
                h = nbd.NBD()
                h.set_uri_allow_local_file(True)
                h.set_request_structured_replies(n % 2 == 0)
                h.connect_uri(sys.argv[1])
                return h
            def client(n, h):
                def finish(cookies):
                    while h.aio_in_flight():
                        h.poll(-1)
                    assert all(h.aio_command_completed(it) for it in cookies)
                for size, step in (4096, 65536), (32 * M, 32 * M), (2 * M + 512, 16 * M), (M, 4 * M):
                    offsets = range(0, 32 * M, step)
                    data = lambda at: noise[at + n + size % 1021:at + n + size % 1021 + size]
                    flags = nbd.CMD_FLAG_FUA if n % 3 == 0 and size > M else 0
                    finish([h.aio_pwrite(data(at), n * 32 * M + at, flags=flags) for at in offsets])
                    read = [nbd.Buffer(size) for _ in offsets]
                    finish([h.aio_pread(it, n * 32 * M + at) for it, at in zip(read, offsets)])
                    assert all(it.to_bytearray() == data(at) for it, at in zip(read, offsets)), (n, size)
                h.flush()
                h.shutdown()
            list(ThreadPoolExecutor(10).map(client, range(10), [connect(n) for n in range(10)]))
            """;

    @TempDir
    Path directory;

    private final Deque<MemoryCgroup> cgroups = new ArrayDeque<>();
    private final Deque<Lockstep> servers = new ArrayDeque<>();

    @BeforeEach
    void createKey() throws IOException {
        Files.writeString(directory.resolve("keys.psk"), "qemu:" + "5a".repeat(32) + "\n");
    }

    @AfterEach
    void stop() throws IOException {
        List<String> logs = servers.stream().map(Lockstep::toString).toList();
        servers.forEach(Lockstep::close);
        assertAll(cgroups.stream().map(it -> it::close));
        logs.forEach(log -> assertFalse(log.contains("OutOfMemory"), log));
    }

    @ParameterizedTest
    @CsvSource({"raw, writeback, false", "qcow2, none, false", "raw, none, true", "qcow2, writeback, true"})
    void the_clients_of_a_server_wait(String format, String cache, boolean tls) throws IOException {
        create(format, "disk");
        String secured = tls ? " --object tls-creds-psk,id=t,endpoint=server,dir=@ --tls-creds t" : "";
        start("nbd -t -e 0 -k @/s -f %s --cache %s%s @/disk".formatted(format, cache, secured));
        load(tls ? "nbds+unix://qemu@/?socket=%1$s/s&tls-psk-file=%1$s/keys.psk".formatted(directory) : uri("", "s"));
    }

    @Test
    void a_piece_that_fails_fails_only_its_request() throws IOException {
        create("raw", "disk");
        Files.writeString(directory.resolve("rules"), """
                [inject-error]
                event = "none"
                errno = "5"
                sector = "6144"
                """);
        start("nbd -t -k @/s -f raw --cache none blkdebug:@/rules:@/disk");
        String script = """
                import nbd, sys
                h = nbd.NBD()
                h.connect_uri(sys.argv[1])
                data = b'x' * (8 << 20)
                for request in lambda: h.pwrite(data, 0), lambda: h.pread(len(data), 0):
                    try:
                        request()
                    except nbd.Error as e:
                        print(e.errno)
                h.pwrite(data, len(data))
                print(h.pread(len(data), len(data)) == data, h.pread(1, 0) == b'x')
                """;
        Peer.Result result = Peer.run("/usr/bin/python3", "-c", script, uri("", "s"));
        assertEquals("EIO\nEIO\nTrue True\n", result.expectSuccess().output());
    }

    @Test
    void a_daemon_serves_a_quorum() throws IOException {
        StringBuilder quorum = new StringBuilder("driver=quorum,node-name=disk,vote-threshold=2");
        for (int child = 0; child < 3; child++) {
            create("raw", "disk" + child);
            quorum.append(",children.%1$d.driver=file,children.%1$d.filename=@/disk%1$d".formatted(child));
        }
        Process daemon = Peer.start(
                directory.resolve("daemon.log"),
                command("daemon --blockdev " + quorum + " --nbd-server addr.type=unix,addr.path=@/s"
                        + " --export type=nbd,id=e,node-name=disk,writable=on --pidfile @/pid"));
        try {
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("pid")));
            load(uri("disk", "s"));
        } finally {
            daemon.destroyForcibly().onExit().join();
        }
    }

    @Test
    void a_pair_replicates() throws IOException {
        create("raw", "a");
        create("raw", "b");
        String peer = "127.0.0.1:" + Ports.free();
        String both =
                " --name vm --mode checkpoint -f raw --disk @/%1$s --export unix:@/%1$s.sock --monitor unix:@/%1$s.qmp";
        Files.createDirectory(directory.resolve("buffers"));
        start("colo secondary --buffers @/buffers --listen " + peer + both.formatted("b"));
        Lockstep primary = start("colo primary --sync none --secondary-monitor unix:@/b.qmp --secondary nbd://" + peer
                + "/vm" + both.formatted("a"));
        Lockstep.succeed(words("colo status --wait --monitor unix:@/a.qmp"));
        load(primary.uri());
        assertEquals(List.of(), primary.warnings(), servers::toString);
        Lockstep.succeed(words("colo checkpoint --monitor unix:@/a.qmp"));
        assertEquals(
                "running",
                Lockstep.status("unix:" + directory + "/a.qmp").path("state").asString());
    }

    @Test
    void a_hub_keeps_up_with_the_large_writes_of_an_agent() throws IOException {
        create("raw", "a");
        create("raw", "b");
        String hub = "127.0.0.1:" + Ports.free();
        start("hub serve --dir @/replicas --tls-psk @/keys.psk --monitor unix:@/hub.qmp --listen " + hub);
        String agent =
                "agent --name %1$s --tls-psk @/keys.psk --hub %2$s --disk V:raw=@/%1$s --export unix:@/%1$s.sock";
        start(agent.formatted("a", hub));
        servers.push(Lockstep.start(words(agent.formatted("b", hub))));
        for (String machine : List.of("a", "b")) {
            load(uri("V", machine + ".sock"));
            await().atMost(CLIENT_TIMEOUT)
                    .pollInterval(Duration.ofSeconds(2))
                    .untilAsserted(
                            () -> Lockstep.succeed(words("hub mark --monitor unix:@/hub.qmp " + machine + " end")));
        }
    }

    @Test
    void the_tools_copy() throws IOException {
        byte[] piece = new byte[1 << 20];
        Random random = new Random(Seeds.get());
        try (OutputStream out = Files.newOutputStream(directory.resolve("source"))) {
            for (int i = 0; i < DISK_MIB; i++) {
                random.nextBytes(piece);
                out.write(piece);
            }
        }
        run("img convert -f raw -O qcow2 -m 16 -W @/source @/disk");
        run("img compare -f raw -F qcow2 @/source @/disk");
        start("nbd -t -e 0 -k @/s -f qcow2 @/disk");
        run("copy --request-size 32M --queue-size 1G --requests 64 " + uri("", "s") + " @/copy");
        assertEquals(-1, Files.mismatch(directory.resolve("source"), directory.resolve("copy")));
    }

    @Test
    void the_program_starts_if_the_memory_of_the_host_is_hidden() throws IOException {
        String script = "mount -t proc -o subset=pid proc /proc && LOCKSTEP_NO_BUILD=1 exec \"$0\" --version";
        Peer.run("unshare", "--mount", "sh", "-c", script, "" + newCgroup()).expectSuccess();
    }

    private void create(String format, String name) {
        Peer.run(words("qemu-img create -f %s @/%s %dM".formatted(format, name, DISK_MIB)))
                .expectSuccess();
    }

    private void load(String uri) {
        ProcessBuilder clients = new ProcessBuilder("/usr/bin/python3", "-c", CLIENTS, uri, "" + Seeds.get());
        Peer.Result result = Peer.run(clients, CLIENT_TIMEOUT);
        assertEquals(0, result.exit(), () -> result + " " + servers);
    }

    private Lockstep start(String line) throws IOException {
        servers.push(Lockstep.start(newCgroup(), words(line)));
        return servers.element();
    }

    private void run(String line) throws IOException {
        Peer.run(new ProcessBuilder(command(line)), CLIENT_TIMEOUT).expectSuccess();
    }

    private String[] command(String line) throws IOException {
        return words("env LOCKSTEP_NO_BUILD=1 " + newCgroup() + " " + line);
    }

    private Path newCgroup() throws IOException {
        cgroups.push(new MemoryCgroup(directory, LIMIT_BYTES));
        return cgroups.element().launcher();
    }

    private String uri(String export, String socket) {
        return "nbd+unix:///%s?socket=%s/%s".formatted(export, directory, socket);
    }

    private String[] words(String line) {
        return line.replace("@", directory.toString()).split(" ");
    }
}
