package dev.lockstep.it.administration;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.awaitility.core.ThrowingRunnable;
import tools.jackson.databind.JsonNode;

/// An installation of one part of Lockstep with a guest, and the model of the guest's disk.
abstract class Row implements AutoCloseable {
    static final int SIZE = 4 << 20;
    static final int LARGER_SIZE = 6 << 20;
    private static final Duration LIMIT = Duration.ofMinutes(1);

    final List<Site> sites = new ArrayList<>();

    /// What the guest must read. At first, half of it is a hole.
    byte[] expected = new byte[SIZE];

    private final Random random = new Random(Seeds.get());

    /// Where a row may put files of its own.
    Path scratch = Path.of("");

    /// A step that works on files.
    interface Step {
        void run() throws IOException;
    }

    /// Returns the names of all sites, in the order in which their servers are stopped.
    abstract List<String> siteNames();

    /// Returns the names of the sites that the columns administer.
    List<String> administeredNames() {
        return siteNames();
    }

    /// Returns why a column makes no sense for this row, or an empty string.
    String objection(Column column) {
        return "";
    }

    /// Creates the images, and brings the installation into service.
    abstract void create(Column column) throws IOException;

    /// Starts the servers that are not running.
    abstract void start();

    abstract String guestUri();

    /// Waits until the status needs no attention.
    abstract void awaitHealthy();

    /// Checks that every copy has the right data.
    abstract void checkCopies() throws IOException;

    /// Runs the commands that an operator would run beside the running service.
    abstract void runCommandsAsRoot() throws IOException;

    /// Replaces the files of a site by blank ones, checks the documented reaction, and returns to service.
    abstract void replaceWithBlank(Site site) throws IOException;

    abstract void installLargerDrive() throws IOException;

    void renumber() {
        restart(() -> administered().forEach(Site::renumber));
    }

    /// Stops the servers of the administered sites.
    void stop() {
        for (Site site : administered()) {
            site.signalStop();
            site.awaitStop();
        }
    }

    final void setUp(Column column, Path directory, Programs programs) throws IOException {
        scratch = directory;
        for (String name : siteNames()) {
            sites.add(new Site(name, directory, programs));
        }
        administered().forEach(it -> it.account = column.founder());
        System.arraycopy(randomBytes(SIZE / 2), 0, expected, 0, SIZE / 2);
        create(column);
        check();
    }

    final List<Site> administered() {
        return sites.stream()
                .filter(it -> administeredNames().contains(it.name))
                .toList();
    }

    /// Stops the servers directly after some writes, runs a step, and starts them again.
    final void restart(Step whileStopped) {
        try {
            write();
            stop();
            whileStopped.run();
            start();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Checks that the installation is healthy, serves the right data, and brings new writes to every copy.
    final void check() throws IOException {
        awaitHealthy();
        assertArrayEquals(expected, read(guestUri()), "the guest's disk");
        write();
        checkCopies();
        awaitHealthy();
    }

    final void write() throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(guestUri())))) {
            for (int count = 0; count < 3; count++) {
                byte[] bytes = randomBytes(16 << 10);
                int offset = random.nextInt(expected.length / bytes.length) * bytes.length;
                disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                System.arraycopy(bytes, 0, expected, offset, bytes.length);
            }
            disk.flush();
        }
    }

    final byte[] randomBytes(int count) {
        byte[] bytes = new byte[count];
        random.nextBytes(bytes);
        return bytes;
    }

    /// Checks the beginning of an image, which may be larger than the disk.
    final void assertHasDisk(Path image) throws IOException {
        try (InputStream contents = Files.newInputStream(image)) {
            assertArrayEquals(expected, contents.readNBytes(expected.length), image.toString());
        }
    }

    static byte[] read(String uri) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            return DiskModel.read(disk, 0, Math.toIntExact(disk.size()));
        }
    }

    static JsonNode query(String monitor, String command) {
        try (Monitor client = new Monitor(monitor)) {
            return client.execute(command, "{}");
        }
    }

    /// Runs a command of the current build as root. It must succeed.
    static void lockstep(String command) {
        Tool.succeed(command.split(" ", -1));
    }

    static void eventually(ThrowingRunnable assertion) {
        await().atMost(LIMIT).pollDelay(Duration.ZERO).untilAsserted(assertion);
    }

    @Override
    public void close() {
        sites.forEach(Site::close);
    }
}
