package dev.lockstep.it.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// `lockstep backup` as a process: signals, hooks, `serve`, S3, read-only storage and a server on another host.
@NeedsPeers
class BackupIT {
    private static final String NBD = "nbd -t -f raw -k @/nbd --monitor unix:@/mon @/disk.raw";
    private static final String RUN = "backup run --repo @/repo --monitor unix:@/mon";

    @TempDir
    private Path directory;

    @BeforeEach
    void createDisk() throws IOException {
        Files.writeString(directory.resolve("disk.raw"), "a".repeat(4 << 20));
    }

    /// Splits a command line, in which `@` is the test's directory, and appends arguments that contain spaces.
    private String[] words(String line, String... more) {
        return Stream.concat(Stream.of(line.split(" ")), Stream.of(more))
                .map(word -> word.replace("@", directory.toString()))
                .toArray(String[]::new);
    }

    private List<String> repositoryFiles() throws IOException {
        try (Stream<Path> files = Files.list(directory.resolve("repo"))) {
            return files.map(file -> file.getFileName().toString()).sorted().toList();
        }
    }

    private void terminate(Process process, String file, String text) throws InterruptedException {
        try {
            await().atMost(Lockstep.RUN_LIMIT)
                    .ignoreExceptions()
                    .until(() -> Files.readString(directory.resolve(file)).contains(text));
            process.destroy();
            assertTrue(process.waitFor(1, TimeUnit.MINUTES));
            assertNotEquals(0, process.exitValue());
        } finally {
            process.destroyForcibly();
        }
    }

    @Test
    void a_terminated_run_thaws_the_guest_and_leaves_nothing_behind() throws Exception {
        try (Lockstep _ = Lockstep.start(words(NBD))) {
            Path output = directory.resolve("output");
            terminate(Lockstep.launch(output, words(RUN + " --speed 1")), "output", "%");
            assertEquals(List.of("lock", "manifest.json"), repositoryFiles());
            for (String query : List.of("query-jobs", "query-named-block-nodes")) {
                assertFalse(
                        Tool.succeed(words("ctl --monitor unix:@/mon " + query)).contains("backup-"));
            }
            String[] frozen = words(RUN, "--freeze=echo frozen >@/state; sleep 600", "--thaw=echo thawed >@/state");
            terminate(Lockstep.launch(output, frozen), "state", "frozen");
            assertEquals("thawed\n", Files.readString(directory.resolve("state")));
            assertEquals(List.of("lock", "manifest.json"), repositoryFiles());
        }
    }

    @Test
    void a_served_backup_has_the_disk_between_its_hooks_and_survives_a_prune() throws Exception {
        String write = "qemu-io -f raw -c 'write -P %d 0 1M' 'nbd+unix:///?socket=@/nbd'";
        try (Lockstep _ = Lockstep.start(words(NBD))) {
            Lockstep.succeed(words(
                    RUN,
                    "--freeze=" + write.formatted(1) + " && cp @/disk.raw @/frozen",
                    "--thaw=" + write.formatted(2)));
            Tool.succeed(words(RUN));
        }
        try (Lockstep served = Lockstep.start(words("backup serve --repo @/repo --at 1"))) {
            Tool.succeed(words("backup prune --repo @/repo --keep-last 1"));
            Peer.run(words("qemu-img compare -f raw -F raw @/frozen", served.uri()))
                    .expectSuccess();
            assertTrue(Peer.run("nbdinfo", served.uri()).output().contains("is_read_only: true"));
            assertEquals(0, served.terminate());
        }
    }

    @Test
    void encryption_below_another_node_is_found_on_a_server_that_does_not_check_it() throws Exception {
        String secret = "--object secret,id=key,data=password";
        Tool.succeed(words("img create " + secret + " -f luks -o key-secret=key,iter-time=1 @/luks 1M"));
        Path link =
                Files.createSymbolicLink(directory.resolve("qemu-storage-daemon"), Lockstep.ROOT.resolve("lockstep"));
        Process server = Host.start(
                directory.resolve("log"),
                words(link + " " + secret + " --chardev socket,id=c,server=on,wait=off,path=@/mon"
                        + " --monitor chardev=c --blockdev node-name=top,driver=raw,"
                        + "file.driver=luks,file.key-secret=key,file.file.driver=file,file.file.filename=@/luks"));
        try {
            await().atMost(Lockstep.RUN_LIMIT).until(() -> Files.exists(directory.resolve("mon")));
            String errors = Tool.run(words(RUN + " --disk top")).errors();
            assertTrue(errors.contains("as plain text"), errors);
            Tool.succeed(words(RUN + " --disk top --decrypt"));
        } finally {
            server.destroyForcibly().waitFor();
            Files.delete(link);
        }
    }

    /// Runs the guide's commands for S3, and then every other subcommand.
    @Test
    void every_command_works_on_s3() throws Exception {
        Files.writeString(directory.resolve("keys.psk"), "alice:" + "ab".repeat(32) + "\n");
        try (S3Server server = new S3Server(directory);
                Tool tool = new Tool(server.environment());
                Lockstep _ = Lockstep.start(words(NBD))) {
            String script = """
    cd @; set -a; . ./environment; PATH=$0:$PATH LOCKSTEP_NO_BUILD=1 LOCKSTEP_MONITOR=unix:mon
    AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null
    %s
    cmp disk.raw from-s3.raw
    qemu-io -f raw -c 'write -P 1 1M 4k' 'nbd+unix:///?socket=nbd'; cp disk.raw second.raw
    """.formatted(Guide.read("backup").get("# Needs an S3"));
            Peer.run(new ProcessBuilder(words("sh -ec", script, Lockstep.ROOT.toString())), Duration.ofMinutes(5))
                    .expectSuccess();
            assertPrints("incremental", tool.call(onS3("run --no-create --monitor unix:@/mon")));
            tool.call(onS3("pin 2")).expectSuccess();
            assertPrints("kept 1 of 2", tool.call(onS3("prune --keep-last=1")));
            assertPrints("2 of disk: ok", Lockstep.run(withVirtualAddressing(server), onS3("verify")));

            String disk = "nbd+unix:///?socket=" + directory.resolve("nbd");
            Guest.run(disk, "write -z 0 3M");
            Peer.Result refused = tool.call(onS3("restore " + disk));
            assertTrue(
                    refused.errors().contains("contains data. Choose another target, or pass --force"),
                    refused::toString);
            tool.call(onS3("restore --force " + disk)).expectSuccess();
            assertEquals(-1, Files.mismatch(directory.resolve("disk.raw"), directory.resolve("second.raw")));

            String address = "127.0.0.1:" + Ports.free();
            try (Lockstep _ =
                    Lockstep.start(server.environment(), onS3("serve --tls-psk @/keys.psk --listen " + address))) {
                Peer.run(
                                "nbdcopy",
                                "nbds://alice@%s/?tls-psk-file=%s/keys.psk".formatted(address, directory),
                                directory + "/served.raw")
                        .expectSuccess();
            }
            assertEquals(-1, Files.mismatch(directory.resolve("served.raw"), directory.resolve("second.raw")));
        }
    }

    private String[] onS3(String command) {
        return words("backup " + command + " --repo s3://backups/vm1");
    }

    /// Returns the variables of a client that has the bucket in the host name, which resolves to the loopback address.
    private Map<String, String> withVirtualAddressing(S3Server server) throws IOException {
        Path hosts = Files.writeString(directory.resolve("hosts"), "127.0.0.1 backups.s3.test\n");
        String options = System.getenv().getOrDefault("LOCKSTEP_JAVA_OPTS", "");
        Map<String, String> variables = new HashMap<>(server.environment());
        variables.put("LOCKSTEP_JAVA_OPTS", options + " -Djdk.net.hosts.file=" + hosts);
        variables.put("AWS_S3_ADDRESSING_STYLE", "virtual");
        variables.computeIfPresent("AWS_ENDPOINT_URL", (_, url) -> url.replace("127.0.0.1", "s3.test"));
        return variables;
    }

    private static void assertPrints(String text, Peer.Result result) {
        assertTrue(result.expectSuccess().output().contains(text), result::toString);
    }

    @Test
    @NeedsRoot
    void a_disk_in_a_directory_that_the_server_cannot_write_is_backed_up() {
        String script = """
    cd @; mkdir images; mv disk.raw images; chmod 555 images; export LOCKSTEP_NO_BUILD=1
    setpriv --bounding-set -dac_override --inh-caps -dac_override \\
        "$0" nbd --fork --pid-file @/pid -t -f raw -k @/nbd --monitor unix:@/mon images/disk.raw
    trap 'kill $(cat pid)' EXIT
    "$0" backup run --repo repo --monitor unix:mon | grep 'after a restart.*Make its directory writable'
    "$0" backup run --repo repo --monitor unix:mon | grep incremental
    """;
        Peer.run(words("sh -ec", script, Lockstep.ROOT + "/lockstep")).expectSuccess();
    }

    @Test
    @NeedsRoot
    void a_read_only_repository_without_a_lock_file_is_read_even_after_an_unfinished_commit() throws Exception {
        try (Lockstep _ = Lockstep.start(words(NBD))) {
            Tool.succeed(words(RUN));
        }
        String script = """
            cd @/repo; rm lock
            mv 000001-disk.qcow2 000001-disk.qcow2.$(grep sha256 manifest.json | cut -d'"' -f4 | cut -c-16)
            cd @; mount --bind -o ro repo repo; export LOCKSTEP_NO_BUILD=1
            for command in list verify 'prune --dry-run --keep-last 1' 'restore out'; do
                "$0" backup $command --repo repo
            done
            cmp out disk.raw
            """;
        Peer.run(words("unshare --mount sh -ec", script, Lockstep.ROOT + "/lockstep"))
                .expectSuccess();
    }

    @Test
    @NeedsRoot
    void a_server_on_another_host_delivers_the_data_over_tls() throws Exception {
        Files.writeString(directory.resolve("keys.psk"), "qemu:" + "ab".repeat(32) + "\n");
        try (Namespace server = new Namespace();
                Namespace client = new Namespace()) {
            server.connect(client, 1);
            Peer.run(server.lockstep(words("daemon --daemonize --object tls-creds-psk,id=tls,dir=@,endpoint=server"
                            + " --chardev socket,id=c,host=10.77.1.1,port=4000,server=on,wait=off,tls-creds=tls"
                            + " --monitor chardev=c"
                            + " --blockdev driver=raw,node-name=disk,file.driver=file,file.filename=@/disk.raw")))
                    .expectSuccess();
            client.run(words("iptables -A INPUT -m string --algo bm --string " + "a".repeat(32)))
                    .expectSuccess();
            String run = "backup run --repo @/repo --disk disk --full --monitor 10.77.1.1:4000 --tls-psk @/keys.psk";
            Peer.run(client.lockstep(words(run))).expectSuccess();
            Peer.run(client.lockstep(words(run + " --listen 0.0.0.0:0"))).expectSuccess();
            String counters = client.run("iptables", "-v", "-S", "INPUT").output();
            assertTrue(counters.matches("(?s).*-A INPUT [^\n]*-c 0 0.*"), counters);
        }
        Tool.succeed(words("backup restore --repo @/repo @/out"));
        assertEquals(-1, Files.mismatch(directory.resolve("out"), directory.resolve("disk.raw")));
    }
}
