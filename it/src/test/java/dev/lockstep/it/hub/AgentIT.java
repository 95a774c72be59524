package dev.lockstep.it.hub;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Guest;
import dev.lockstep.it.History;
import dev.lockstep.it.History.Cut;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.Writers;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Kills the agent and the hub while a guest is writing.
@NeedsRoot
class AgentIT {
    private static final int DISK_BYTES = 8 << 20;
    private static final int FILE_SYSTEM_BYTES = 32 << 20;
    private static final String VERIFIED =
            "fio --rw=randwrite --size=2m --end_fsync=1 --verify=crc32c --verify_state_save=0 ";

    /// Creates, syncs and deletes files continuously.
    private static final String LOAD = "fio --name=load --thread --rw=randwrite --size=2m --nrfiles=32 --fsync=8"
            + (Rounds.isSoak() ? "" : " --rate_iops=200")
            + " --create_on_open=1 --unlink_each_loop=1 --loops=100000 --directory=";

    @TempDir
    private Path directory;

    @Test
    void recovery_points_survive_kills_of_hub_and_agent() throws Exception {
        long seed = Seeds.get();
        System.out.println("AgentIT: seed " + seed);
        try (RandomAccessFile disk =
                new RandomAccessFile(directory.resolve("a.raw").toFile(), "rw")) {
            disk.setLength(DISK_BYTES);
        }
        try (Lockstep hub = startHub();
                Lockstep agent = startAgent();
                Writers guest = new Writers(agent.uri(), new Random(seed)).paced()) {
            Cut first = mark("first");
            hub.kill9();
            int written = guest.history.size();
            await().until(() -> guest.history.size() > written + 200);
            try (Lockstep second = startHub()) {
                verify(guest.history, "second", mark("second"));
                verify(guest.history, "first", first);
                agent.kill9();
                guest.stop();
                endsWithEqualDisks();
                assertEquals(0, second.terminate());
            }
        }
    }

    @Test
    void a_disk_that_was_changed_without_its_agent_is_compared() throws Exception {
        try (RandomAccessFile disk =
                        new RandomAccessFile(directory.resolve("a.raw").toFile(), "rw");
                Lockstep _ = startHub()) {
            disk.setLength(DISK_BYTES);
            try (Lockstep agent = startAgent()) {
                awaitProtected();
                assertEquals(0, agent.terminate());
            }
            disk.seek(DISK_BYTES / 2);
            disk.write(7);
            try (Lockstep _ = startAgent()) {
                Cut _ = mark("later");
            }
            assertEquals(7, read("V1@later").get(DISK_BYTES / 2));
        }
    }

    @Test
    void the_uris_of_a_recovery_test_and_a_failover_work_with_tls() throws Exception {
        Files.write(directory.resolve("a.raw"), new byte[DISK_BYTES]);
        Files.writeString(directory.resolve("keys.psk"), "qemu:" + "5a".repeat(32) + "\n");
        String hub = ("hub serve --dir %1$s/replicas --listen unix:%1$s/hub --export 127.0.0.1:0"
                        + " --tls-psk %1$s/keys.psk --monitor unix:%1$s/hub.mon")
                .formatted(directory);
        try (Lockstep _ = Lockstep.start(hub.split(" "));
                Lockstep _ = startAgent()) {
            Cut _ = mark("point");
            for (String command : List.of("test", "failover")) {
                String output = Tool.succeed("hub", command, "vm1", "--monitor", "unix:" + directory + "/hub.mon");
                String uri = output.lines().toList().getLast();
                assertTrue(uri.startsWith("nbds://"), uri);
                assertEquals(DISK_BYTES + "\n", Tool.succeed("info", "--size", uri));
            }
        }
    }

    @Test
    void unaligned_writes_are_replicated_with_direct_io() throws Exception {
        shell("dd if=/dev/urandom of=a.raw bs=%d count=1 iflag=fullblock oflag=direct".formatted(DISK_BYTES));
        try (Lockstep _ = startHub();
                Lockstep agent = startAgent("--nocache")) {
            awaitProtected();
            Guest.run(agent.uri(), "write -P 1 4k 1M", "write -P 2 513 7", "write -z 2M 5000");
            Cut _ = mark("later");
            shell("test $(fincore -nbo RES a.raw) = 0");
            ByteBuffer kept = read("V1@later");
            assertEquals(2, kept.get(513));
            assertEquals(ByteBuffer.wrap(Files.readAllBytes(directory.resolve("a.raw"))), kept);
        }
    }

    @Test
    void a_full_hub_reports_it_across_restarts_and_resumes_when_space_is_freed() throws Exception {
        shell("head -c %d /dev/urandom >a.raw; mkdir replicas; mount -t tmpfs -o size=48m full replicas"
                .formatted(DISK_BYTES));
        try (Lockstep hub = startHub()) {
            try (Lockstep agent = startAgent()) {
                Cut _ = mark("first");
                shell("! cat /dev/zero >replicas/filler");
                Guest.run(agent.uri(), "write -P 1 0 8M");
                awaitStatus("paused");
            }
            try (Lockstep _ = startAgent()) {
                await().atMost(Lockstep.RUN_LIMIT).until(() -> hub.errors().contains("vm1: paused -> behind"));
                awaitStatus("paused");
                hub.kill9();
                try (Lockstep second = startHub()) {
                    awaitStatus("the hub's disk is full");
                    assertFalse(second.errors().contains("damaged"), second::errors);
                    Files.delete(directory.resolve("replicas/filler"));
                    Cut _ = mark("second");
                    assertEquals(ByteBuffer.wrap(Files.readAllBytes(directory.resolve("a.raw"))), read("V1@second"));
                }
            }
        } finally {
            shell("umount -l replicas");
        }
    }

    private void awaitStatus(String part) {
        try (Monitor hub = new Monitor("unix:" + directory.resolve("hub.mon"))) {
            await().atMost(Lockstep.RUN_LIMIT)
                    .until(() -> hub.execute("hub-status", "{}").toString(), status -> status.contains(part));
        }
    }

    /// Mounts ext4 on the agent's export, through nbdfuse and a loop device.
    @Test
    void every_recovery_point_of_a_busy_ext4_is_consistent_despite_kills() throws Exception {
        shell("mkdir fuse guest then; truncate -s %d a.raw; mkfs.ext4 -q -b 4096 a.raw".formatted(FILE_SYSTEM_BYTES));
        try (Lockstep hub = startHub();
                Lockstep agent = startAgent()) {
            Process fuse = Peer.start(directory.resolve("fuse.log"), "nbdfuse", directory + "/fuse/nbd", agent.uri());
            try {
                await().until(() -> Files.exists(directory.resolve("fuse/nbd")));
                shell("mount -o loop,errors=remount-ro fuse/nbd guest");
                killUnderLoad(hub, agent);
            } finally {
                Peer.run("umount", "-l", directory + "/guest", directory + "/fuse");
                fuse.destroyForcibly().waitFor();
            }
        }
    }

    private void killUnderLoad(Lockstep hub, Lockstep agent) throws Exception {
        Process load = Peer.start(directory.resolve("load.log"), (LOAD + directory.resolve("guest")).split(" "));
        try {
            shell(VERIFIED + "--directory=guest --name=first");
            Cut _ = mark("first");
            hub.kill9();
            shell(VERIFIED + "--directory=guest --name=second");
            try (Lockstep _ = startHub()) {
                Cut _ = mark("second");
                shell(VERIFIED + "--directory=guest --name=third");
                assertTrue(load.isAlive(), Files.readString(directory.resolve("load.log")));
                agent.kill9();
                try (Lockstep _ = startAgent()) {
                    Cut _ = mark("third");
                }
                assertEquals(ByteBuffer.wrap(Files.readAllBytes(directory.resolve("a.raw"))), read("V1@third"));
                checkFileSystems();
            }
        } finally {
            load.destroyForcibly().waitFor();
        }
    }

    /// Each recovery point must need only a journal replay. A named one must contain the file of that name.
    private void checkFileSystems() throws IOException {
        try (Monitor hub = new Monitor("unix:" + directory.resolve("hub.mon"))) {
            for (JsonNode point : hub.execute("hub-points", "{\"machine\": \"vm1\"}")) {
                String name = point.get("name").asString();
                String recoveryPoint = name.isEmpty() ? point.get("time").asString() : name;
                Files.write(
                        directory.resolve("then.raw"),
                        read("V1@" + recoveryPoint).array());
                String verify = name.isEmpty()
                        ? "true"
                        : VERIFIED + "--verify_only --allow_file_create=0 --directory=then --name=" + name;
                // The mount is private: a namespace that another test makes meanwhile would keep it.
                shell("unshare -m sh -ec 'mount -o loop then.raw then; %s; umount then'; e2fsck -fn then.raw"
                        .formatted(verify));
            }
        }
    }

    private void shell(String commands) {
        Peer.run(new ProcessBuilder("sh", "-ec", commands).directory(directory.toFile()), Lockstep.RUN_LIMIT)
                .expectSuccess();
    }

    /// Checks that the guest's last write is in the last recovery point.
    private void endsWithEqualDisks() throws IOException {
        try (Lockstep agent = startAgent();
                RemoteDevice guest = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(agent.uri())))) {
            awaitProtected();
            guest.write(0, ByteBuffer.allocate(History.SECTOR).put(0, (byte) 1), WriteFlag.NONE);
            assertEquals(0, agent.terminate());
        }
        assertEquals(ByteBuffer.wrap(Files.readAllBytes(directory.resolve("a.raw"))), read("V1"));
    }

    private Lockstep startHub() {
        return Lockstep.start(
                "hub",
                "serve",
                "--dir",
                directory.resolve("replicas").toString(),
                "--listen",
                "unix:" + directory.resolve("hub"),
                "--export",
                "unix:" + directory.resolve("past"),
                "--monitor",
                "unix:" + directory.resolve("hub.mon"));
    }

    private Lockstep startAgent(String... more) {
        Stream<String> usual = Stream.of(
                "agent",
                "--name",
                "vm1",
                "--hub",
                "unix:" + directory.resolve("hub"),
                "--disk",
                "V1:raw=" + directory.resolve("a.raw"),
                "--export",
                "unix:" + directory.resolve("vm1"),
                "--monitor",
                "unix:" + directory.resolve("vm1.mon"));
        return Lockstep.start(Stream.concat(usual, Stream.of(more)).toArray(String[]::new));
    }

    /// Creates a named recovery point once the machine is protected.
    private Cut mark(String name) {
        awaitProtected();
        try (Monitor hub = new Monitor("unix:" + directory.resolve("hub.mon"))) {
            long before = System.nanoTime();
            JsonNode _ = hub.execute("hub-mark", "{\"machine\": \"vm1\", \"name\": \"%s\"}".formatted(name));
            return new Cut(before, System.nanoTime());
        }
    }

    private void awaitProtected() {
        try (Monitor agent = new Monitor("unix:" + directory.resolve("vm1.mon"))) {
            await().atMost(Duration.ofMinutes(1)).until(() -> {
                JsonNode status = agent.execute("query-agent", "{}");
                return status.get("state").asString().equals("protected");
            });
        }
    }

    private void verify(History guest, String recoveryPoint, Cut cut) throws IOException {
        assertEquals(List.of(), History.verify(read("V1@" + recoveryPoint), guest, new History(), cut));
    }

    private ByteBuffer read(String export) throws IOException {
        NbdUri uri = NbdUri.parse("nbd+unix:///vm1/%s?socket=%s".formatted(export, directory.resolve("past")));
        ByteBuffer bytes = ByteBuffer.allocate(Math.toIntExact(Files.size(directory.resolve("a.raw"))));
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri))) {
            disk.read(0, bytes);
        }
        return bytes.flip();
    }
}
