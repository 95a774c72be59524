package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// The fixture of tests that unpack the files of a release, and start servers of [Releases#TESTED] on them. In a
/// command, `%1$s` is the test's directory.
abstract class ReleasedServers {
    static final int MIB = 1 << 20;
    static final Duration LIMIT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Deque<Lockstep> servers = new ArrayDeque<>();
    final Deque<Process> daemons = new ArrayDeque<>();

    @AfterEach
    void killServers() throws InterruptedException {
        for (Process daemon : daemons) {
            daemon.destroyForcibly().waitFor();
        }
        servers.forEach(Lockstep::close);
    }

    void unpack(String release, String scenario) throws IOException {
        Releases.unpack(release, scenario, directory);
    }

    /// Writes a byte of value 1 that only a full comparison or copy would find.
    void changeUnnoticed(String name, long offset) throws IOException {
        Path file = directory.resolve(name);
        FileTime modified = Files.getLastModifiedTime(file);
        try (RandomAccessFile disk = new RandomAccessFile(file.toFile(), "rw")) {
            disk.seek(offset);
            disk.write(1);
        }
        Files.setLastModifiedTime(file, modified);
    }

    void startDaemon(String options) throws IOException {
        String command = "daemon --chardev socket,path=%1$s/qmp,server=on,wait=off,id=c --monitor chardev=c"
                + " --nbd-server addr.type=unix,addr.path=%1$s/nbd --pidfile %1$s/pid " + options;
        daemons.push(Peer.start(
                directory.resolve("log"),
                Stream.concat(
                                Stream.of("env", "LOCKSTEP_NO_BUILD=1", Releases.TESTED.toString()),
                                Stream.of(words(command)))
                        .toArray(String[]::new)));
        await().atMost(LIMIT).until(() -> Files.exists(directory.resolve("pid")));
    }

    void startHub(String... more) {
        Lockstep _ = start(
                "hub serve --dir=%1$s/replicas --keep=36500d --listen=unix:%1$s/hub --export=unix:%1$s/past --monitor=unix:%1$s/hub.mon",
                more);
    }

    Lockstep startSecondary(String... more) {
        return start(
                "colo secondary --name=vm1 --disk=%1$s/S.raw -f raw --buffers=%1$s/buffers --durable"
                        + " --listen=unix:%1$s/target --export=unix:%1$s/s.sock --monitor=unix:%1$s/s.mon",
                more);
    }

    Lockstep startPrimary(String... more) {
        return start(
                "colo primary --name=vm1 --disk=%1$s/P.raw -f raw --secondary=nbd+unix:///vm1?socket=%1$s/target"
                        + " --secondary-monitor=unix:%1$s/s.mon --export=unix:%1$s/p.sock --monitor=unix:%1$s/p.mon",
                more);
    }

    String[] words(String command) {
        return Stream.of(command.split(" "))
                .map(word -> word.formatted(directory))
                .toArray(String[]::new);
    }

    Lockstep start(String command, String... more) {
        // The launcher `env` gives the server the state directory of the scenario.
        Lockstep server = Lockstep.start(
                Path.of("env"),
                Stream.concat(
                                Stream.of(
                                        "LOCKSTEP_STATE_DIR=" + directory.resolve("state"), Releases.TESTED.toString()),
                                Stream.of(words(command + " " + String.join(" ", more))))
                        .toArray(String[]::new));
        servers.push(server);
        return server;
    }

    String socket(String name) {
        return "unix:" + directory.resolve(name);
    }

    JsonNode execute(String monitor, String command, String arguments) {
        try (Monitor client = new Monitor(socket(monitor))) {
            return client.execute(command, arguments);
        }
    }

    /// Waits until the quorum at the monitor `qmp` has a checksum for every block.
    void awaitChecksums() {
        await().atMost(LIMIT).untilAsserted(() -> {
            JsonNode status = execute("qmp", "quorum-status", "{}").required(0);
            assertEquals(0, status.path("unchecked-bytes").asLong(-1), status::toString);
        });
    }

    /// Waits until the three children of the quorum at the monitor `qmp` are in sync, and have checksums.
    void awaitChildrenInSync() {
        await().atMost(LIMIT)
                .untilAsserted(() -> assertEquals(
                        List.of("in-sync", "in-sync", "in-sync"),
                        execute("qmp", "query-quorum", "{}").findValuesAsString("state")));
        awaitChecksums();
    }

    /// Checks that the state shows the first child to be outdated. A child that was outvoted instead has a fault.
    void awaitResyncOfFirstChild() {
        awaitChildrenInSync();
        JsonNode first = execute("qmp", "query-quorum", "{}").required(0);
        assertTrue(first.required("repaired-bytes").asLong() > 0, first::toString);
        assertEquals(0, first.required("faults").asLong(), first::toString);
    }

    static int read(String uri, long offset) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            ByteBuffer bytes = ByteBuffer.allocate(512);
            disk.read(offset, bytes);
            return bytes.get(0);
        }
    }

    int readFile(String name, int offset) throws IOException {
        return Files.readAllBytes(directory.resolve(name))[offset];
    }
}
