package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.it.Drives;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.FlushingGuest.Connection;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.function.Predicate;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests that a server, the agent and the hub do not trust pages whose write-back has failed.
@SuppressWarnings("NullAway.Init")
@NeedsRoot
class WriteErrorsIT {
    @TempDir
    Path directory;

    private final FlushingGuest guest = new FlushingGuest(Seeds.get());
    private Drives drives;

    @BeforeEach
    void createDrive() throws IOException {
        drives = new Drives(directory.resolve("host"), Seeds.get(), "data=ext4");
    }

    @AfterEach
    void removeDrive() {
        drives.close();
    }

    @Test
    void an_image_fails_reads_of_lost_data_and_serves_the_rest() {
        Peer.run("qemu-img", "create", "-f", "qcow2", "" + drives.outside("data/disk"), "64M")
                .expectSuccess();
        String serve = "nbd -t -f qcow2 -k %s %s".formatted(directory.resolve("sock"), drives.inside("data/disk"));
        try (Lockstep server = drives.start(List.of(), serve)) {
            Guest.run(server.uri(), "write -P 1 32M 1M", "flush");
            failFlush(server.uri());
            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())))) {
                assertThrows(BlockException.class, () -> disk.read(0, ByteBuffer.allocate(16 << 20)));
                ByteBuffer flushed = ByteBuffer.allocate(512);
                disk.read((32 << 20) + (768 << 10), flushed);
                assertEquals(1, flushed.get(0));
            } catch (BlockException e) {
                throw new AssertionError(e);
            }
        }
    }

    @Test
    void the_agent_replicates_what_its_drive_holds() throws IOException {
        // A disk that is left with no data at all would wait for the operator, like a blank replacement.
        Files.writeString(drives.outside("data/disk"), "data".repeat(1 << 20));
        Peer.run("sync", drives.outside("data/disk").toString()).expectSuccess();
        createDisk(drives.outside("data/disk"));
        try (Lockstep _ = startHub(directory.resolve("replicas"))) {
            try (Lockstep agent = startAgent(drives.inside("data/disk"))) {
                awaitAgent(WriteErrorsIT::isProtected);
                failFlush(agent.uri());
                awaitAgent(status -> status.toString().contains("cannot be read"));
            }
            try (Lockstep agent = startAgent(drives.inside("data/disk"))) {
                awaitAgent(WriteErrorsIT::isProtected);
                assertEquals(0, agent.terminate());
            }
            drives.run("boot data");
            assertArrayEquals(Files.readAllBytes(drives.outside("data/disk")), newestPoint());
        }
    }

    @Test
    void the_hub_gets_the_data_again_that_its_drive_has_lost() throws IOException {
        Path disk = createDisk(directory.resolve("disk"));
        Path replicas = drives.inside("data/replicas");
        try (Lockstep agent = startAgent(disk)) {
            try (Lockstep hub = startHub(replicas);
                    Connection client = guest.connect(agent.uri())) {
                awaitAgent(WriteErrorsIT::isProtected);
                drives.run("fail data");
                client.write(50);
                await().atMost(Duration.ofMinutes(1)).until(() -> hub.errors().contains("Input/output error"));
                drives.run("repair data");
            }
            try (Lockstep _ = startHub(replicas)) {
                awaitAgent(WriteErrorsIT::isProtected);
                assertEquals(0, agent.terminate());
            }
        }
        drives.run("boot data");
        try (Lockstep _ = startHub(replicas)) {
            assertArrayEquals(Files.readAllBytes(disk), newestPoint());
        }
    }

    private static Path createDisk(Path file) {
        Peer.run("truncate", "-s", "" + FlushingGuest.DISK_BYTES, file.toString())
                .expectSuccess();
        return file;
    }

    private void failFlush(String uri) {
        drives.run("fail data");
        assertThrows(BlockException.class, () -> {
            try (Connection client = guest.connect(uri)) {
                client.write(20);
                client.flush();
            }
        });
        drives.run("repair data");
    }

    private Lockstep startHub(Path replicas) {
        return drives.start(
                List.of(),
                "hub serve --dir %s --listen unix:%2$s/hub --export unix:%2$s/past --monitor unix:%2$s/hub.mon"
                        .formatted(replicas, directory));
    }

    private Lockstep startAgent(Path disk) {
        return drives.start(
                List.of(),
                "agent --name vm1 --disk V1:raw=%s --hub unix:%2$s/hub --export unix:%2$s/vm1 --monitor unix:%2$s/vm1.mon"
                        .formatted(disk, directory));
    }

    private static boolean isProtected(JsonNode status) {
        return status.get("state").asString().equals("protected");
    }

    private void awaitAgent(Predicate<JsonNode> condition) {
        try (Monitor agent = new Monitor("unix:" + directory.resolve("vm1.mon"))) {
            await().atMost(Duration.ofMinutes(1)).until(() -> agent.execute("query-agent", "{}"), condition);
        }
    }

    private byte[] newestPoint() throws BlockException {
        NbdUri uri = NbdUri.parse("nbd+unix:///vm1/V1?socket=" + directory.resolve("past"));
        ByteBuffer bytes = ByteBuffer.allocate(FlushingGuest.DISK_BYTES);
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri))) {
            disk.read(0, bytes);
        }
        return bytes.array();
    }
}
