package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.Closer;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// The fixture of tests that serve a quorum from real processes. Each server has a name, which selects its sockets and
/// its state directory. In a command, `@` is the test's directory.
public abstract class QuorumServers {
    protected static final int BLOCK = 4096;
    protected static final int SIZE = 1 << 20;

    /// The length of a [#write], which is a cluster of qcow2.
    protected static final int WRITE_BYTES = 64 << 10;

    @TempDir
    protected Path directory;

    protected final Closer opened = new Closer();

    /// What the disk must contain.
    protected final byte[] expected = new byte[SIZE];

    private final Random random = new Random(Seeds.get());

    @AfterEach
    void close() throws IOException {
        opened.close();
    }

    protected String[] words(String command) {
        return command.replace("@", directory + "/").split(" ", -1);
    }

    protected Path file(String name) throws IOException {
        return Files.write(directory.resolve(name), new byte[SIZE]);
    }

    protected Path loopDevice(String name) throws IOException {
        String device = Peer.run("losetup", "--find", "--show", file(name).toString())
                .expectSuccess()
                .output()
                .strip();
        opened.add((AutoCloseable) () -> Peer.run("losetup", "--detach", device).expectSuccess());
        return Path.of(device);
    }

    protected Lockstep serve(String name, String image) {
        return serve(Releases.TESTED, name, "-f raw " + image);
    }

    protected Lockstep serve(Path launcher, String name, String arguments) {
        String command = "LOCKSTEP_STATE_DIR=@%1$s.state %2$s nbd -t -e 0 -k @%1$s.sock --monitor unix:@%1$s.qmp %3$s"
                .formatted(name, launcher, arguments);
        return opened.add(Lockstep.start(Path.of("env"), words(command)));
    }

    protected static String uri(String server) {
        return "nbd+unix:///?socket=@%s.sock".formatted(server);
    }

    protected RemoteDevice connect(String server) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(NbdUri.parse(words(uri(server))[0])));
    }

    /// Durably writes random data.
    protected void write(String server, int offset) throws IOException {
        byte[] data = BlockDeviceContract.randomBytes(random, WRITE_BYTES);
        try (RemoteDevice disk = connect(server)) {
            disk.write(offset, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        }
        System.arraycopy(data, 0, expected, offset, data.length);
    }

    protected void assertServes(String server) throws IOException {
        try (RemoteDevice disk = connect(server)) {
            assertArrayEquals(expected, DiskModel.read(disk, 0, SIZE));
        }
    }

    protected JsonNode status(String server) {
        try (Monitor monitor = new Monitor("unix:" + directory.resolve(server + ".qmp"))) {
            return monitor.execute("quorum-status", "{}").required(0);
        }
    }

    /// Waits until all children are in sync, and every block has a checksum.
    protected void awaitProtected(String server) {
        await().atMost(Lockstep.RUN_LIMIT).untilAsserted(() -> {
            JsonNode status = status(server);
            assertTrue(status.required("healthy").asBoolean(), status::toString);
            assertTrue(status.findValuesAsString("state").stream().allMatch("in-sync"::equals), status::toString);
            assertEquals(0, status.path("unchecked-bytes").asLong(-1), status::toString);
        });
    }

    /// Damages the copy of a block of the disk, wherever its image has it.
    protected void rot(Path image, int offset) throws IOException {
        Rot.flip(image, find(image, offset).findFirst().orElseThrow() + random.nextInt(BLOCK));
    }

    /// Returns the offsets at which an image has the expected data of a block.
    private IntStream find(Path image, int offset) throws IOException {
        byte[] content = Files.readAllBytes(image);
        return IntStream.range(0, content.length / BLOCK)
                .map(block -> block * BLOCK)
                .filter(at -> Arrays.equals(content, at, at + BLOCK, expected, offset, offset + BLOCK));
    }

    protected void assertIntact(Path image, int offset) throws IOException {
        assertFalse(find(image, offset).findAny().isEmpty(), "%s lacks the block at %d".formatted(image, offset));
    }

    /// Damages the images of a quorum's children in the first [#write], and checks that each is repaired and counted.
    protected void assertRepairsRot(String server, Path... images) throws IOException {
        awaitProtected(server);
        // Whichever child a read asks first, it meets a damaged block, and then asks all of them.
        List<JsonNode> before = children(server);
        for (int child = 0; child < images.length; child++) {
            rot(images[child], child * BLOCK);
        }
        assertServes(server);
        for (int child = 0; child < images.length; child++) {
            assertIntact(images[child], child * BLOCK);
            assertCountsRepair(before.get(child), children(server).get(child));
        }
        // Only a verification is sure to meet the damage of a single child.
        for (int child = 0; child < images.length; child++) {
            before = children(server);
            rot(images[child], 0);
            assertServes(server);
            Tool.succeed(words("quorum verify --repair --monitor unix:@%s.qmp".formatted(server)));
            assertIntact(images[child], 0);
            assertCountsRepair(before.get(child), children(server).get(child));
        }
        awaitProtected(server);
    }

    private List<JsonNode> children(String server) {
        return status(server).required("children").valueStream().toList();
    }

    private static void assertCountsRepair(JsonNode before, JsonNode after) {
        for (String counter : List.of("faults", "repaired-bytes")) {
            assertTrue(
                    after.required(counter).asLong() > before.required(counter).asLong(), before + " " + after);
        }
    }
}
