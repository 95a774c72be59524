package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Starts each kind of server of the previous release and of this build, and compares the whole QMP schema of each
/// monitor with [SchemaComparison].
@NeedsPeers
class ReleasedSchemasIT {
    private static final String NODE = " --name vm1 -f raw --disk %1$s/THIS.raw --export unix:%1$s/THIS.sock"
            + " --listen unix:%1$s/THIS.repl --monitor unix:%1$s/THIS.mon"
            + " --peer unix:%1$s/PEER.repl --peer-monitor unix:%1$s/PEER.mon";

    @TempDir
    private Path directory;

    @Test
    void the_daemon_and_the_nbd_server_keep_their_schemas() throws Exception {
        assertCompatible(build -> {
            build.startDaemon("daemon --chardev socket,path=%1$s/daemon.mon,server=on,wait=off,id=c --monitor chardev=c"
                    + " --pidfile %1$s/pid");
            build.start("nbd -t -f raw -k %1$s/nbd --monitor unix:%1$s/nbd.mon %1$s/a.raw");
            build.query("daemon.mon", "nbd.mon");
        });
    }

    @Test
    void a_pair_with_fixed_roles_keeps_its_schemas() throws Exception {
        assertCompatible(build -> {
            build.start("colo secondary --name vm1 -f raw --disk %1$s/b.raw --listen unix:%1$s/b.repl"
                    + " --export unix:%1$s/b.sock --monitor unix:%1$s/secondary.mon");
            build.start("colo primary --name vm1 -f raw --disk %1$s/a.raw --sync full --export unix:%1$s/a.sock"
                    + " --secondary nbd+unix:///vm1?socket=%1$s/b.repl --secondary-monitor unix:%1$s/secondary.mon"
                    + " --monitor unix:%1$s/primary.mon");
            build.query("primary.mon", "secondary.mon");
        });
    }

    @Test
    void nodes_and_an_attached_host_keep_their_schemas() throws Exception {
        assertCompatible(build -> {
            build.start("colo node --mode sync" + node("a", "b"));
            build.start("colo node --mode sync" + node("b", "a"));
            build.execute("a.mon", "colo-failover", "{\"to\": \"latest\", \"force\": true}");
            build.write("a.pair", """
                    name = vm1
                    listen = unix:%1$s/a.repl
                    monitor = unix:%1$s/a.mon
                    peer = unix:%1$s/b.repl
                    peer-monitor = unix:%1$s/b.mon
                    """);
            build.start("colo attach --config %1$s/a.pair --export unix:%1$s/c.sock --monitor unix:%1$s/attach.mon");
            build.query("a.mon", "b.mon", "attach.mon");
        });
    }

    /// A node that has not been promoted asks QEMU only for its version.
    @Test
    void the_supervisor_of_a_virtual_machine_keeps_its_schema() throws Exception {
        assertCompatible(build -> {
            build.write("qemu", "#!/bin/sh\necho QEMU emulator version 11.1.0\n");
            build.start("vm run" + node("a", "b") + " -- %1$s/qemu");
            build.query("a.mon");
        });
    }

    @Test
    void the_hub_and_the_agent_keep_their_schemas() throws Exception {
        assertCompatible(build -> {
            build.start("hub serve --dir %1$s/replicas --listen unix:%1$s/hub --export unix:%1$s/past"
                    + " --monitor unix:%1$s/hub.mon");
            build.start("agent --name vm1 --hub unix:%1$s/hub --disk V1:raw=%1$s/a.raw --export unix:%1$s/guest"
                    + " --monitor unix:%1$s/agent.mon");
            build.query("hub.mon", "agent.mon");
        });
    }

    /// A host has monitors for its operator, for other hosts and for each volume, and its mount server has two.
    @Test
    @NeedsRoot
    void a_host_of_a_cluster_keeps_its_schemas() throws Exception {
        assertCompatible(build -> {
            Etcd etcd = new Etcd(build.home);
            build.started.push(etcd);
            String peers = "127.0.0.1:" + Ports.free();
            new DirectoryPool(build.home.resolve("pool"), "a").initialize();
            build.write("psk", "qemu:" + "5".repeat(64));
            build.write(
                    "a.host",
                    "name = a\npool = %1$s/pool\nexport = unix:%1$s/a.sock\ncontrol = unix:%1$s/cluster.mon\n"
                            + "tls-psk = %1$s/psk\n"
                            + "listen = 127.0.0.1:%d\nmonitor = %s\netcd = etcd://127.0.0.1:%d\n"
                                    .formatted(Ports.free(), peers, etcd.port()));
            build.start("cluster serve --config %1$s/a.host");
            build.start("cluster serve-mounts --config %1$s/a.host");
            await().atMost(Lockstep.RUN_LIMIT)
                    .untilAsserted(() -> build.execute(
                            "cluster.mon", "volume-create", "{\"name\": \"vm1\", \"size\": 4096, \"replicas\": 1}"));
            build.query("cluster.mon", "a.sock.mounts/control.mon", "a.sock.mounts/service.mon");
            build.query("host", Address.parse(peers), null);
            build.query("volume", Address.parse(peers), "vm1");
        });
    }

    private static String node(String host, String peer) {
        return NODE.replace("THIS", host).replace("PEER", peer);
    }

    private void assertCompatible(Scenario scenario) throws Exception {
        Map<String, JsonNode> released = schemas(Releases.launcher(Releases.PREVIOUS), "old", scenario);
        List<String> breaks = new ArrayList<>();
        schemas(Releases.TESTED, "new", scenario)
                .forEach((monitor, schema) -> SchemaComparison.breaks(
                                Objects.requireNonNull(released.get(monitor)), schema)
                        .forEach(found -> breaks.add(monitor + " " + found)));
        assertEquals(List.of(), breaks);
    }

    private Map<String, JsonNode> schemas(Path launcher, String name, Scenario scenario) throws Exception {
        Build build = new Build(launcher, Files.createDirectory(directory.resolve(name)));
        try {
            scenario.run(build);
            return build.schemas;
        } finally {
            for (AutoCloseable server : build.started) {
                server.close();
            }
        }
    }

    private interface Scenario {
        void run(Build build) throws Exception;
    }

    /// The servers of one build, with two blank disks. In commands and files, `%1$s` is their directory.
    private static final class Build {
        private final Path launcher;
        private final Path home;
        private final Deque<AutoCloseable> started = new ArrayDeque<>();
        private final Map<String, JsonNode> schemas = new TreeMap<>();

        Build(Path launcher, Path home) throws IOException {
            this.launcher = launcher;
            this.home = home;
            for (String disk : List.of("a.raw", "b.raw")) {
                Files.write(home.resolve(disk), new byte[1 << 20]);
            }
        }

        void write(String file, String content) throws IOException {
            Files.setPosixFilePermissions(
                    Files.writeString(home.resolve(file), content.formatted(home)),
                    PosixFilePermissions.fromString("rwx------"));
        }

        void start(String command) {
            started.push(Lockstep.start(launcher, words(command).toArray(String[]::new)));
        }

        /// The daemon prints no `ready:` line.
        void startDaemon(String command) {
            Process daemon = Peer.start(
                    home.resolve("log"),
                    Stream.concat(Stream.of("env", "LOCKSTEP_NO_BUILD=1", launcher.toString()), words(command))
                            .toArray(String[]::new));
            started.push(() -> daemon.destroyForcibly().waitFor());
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(home.resolve("pid")));
        }

        private Stream<String> words(String command) {
            return Stream.of(command.split(" ", -1)).map(word -> word.formatted(home));
        }

        void execute(String socket, String command, String arguments) {
            try (Monitor monitor = new Monitor("unix:" + home.resolve(socket))) {
                JsonNode _ = monitor.execute(command, arguments);
            }
        }

        void query(String... sockets) throws IOException, InterruptedException {
            for (String socket : sockets) {
                query(socket, new Address.Unix(home.resolve(socket)), null);
            }
        }

        void query(String name, Address monitor, @Nullable String volume) throws IOException, InterruptedException {
            PairTls tls =
                    monitor instanceof Address.Tcp ? PairTls.preSharedKeys(home.resolve("psk"), "qemu") : PairTls.NONE;
            try (QmpClient client = QmpClient.connect(
                    monitor, Lockstep.RUN_LIMIT, tls.client(monitor), volume, new QmpClient.Listener() {})) {
                schemas.put(name, client.execute("query-qmp-schema", Json.object(), Lockstep.RUN_LIMIT));
            }
        }
    }
}
