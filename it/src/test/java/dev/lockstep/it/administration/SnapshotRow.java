package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/// A disk that runs on the overlay of `lockstep disk snapshot`, while its start command names the base. The monitor
/// identifies the server, and is a Unix socket, so it stays when the host gets a new address.
final class SnapshotRow extends Row {
    private String currentName = "";
    private byte[] base = {};

    @Override
    List<String> siteNames() {
        return List.of("disk");
    }

    private Site server() {
        return sites.getFirst();
    }

    private Path current() {
        return server().files().resolve(currentName);
    }

    @Override
    void create(Column column) throws IOException {
        base = expected.clone();
        server().createFile(server().image(), base);
        start();
        currentName = "top.qcow2";
        server().run("disk snapshot --monitor %s %s".formatted(server().unixMonitor(), current()))
                .expectSuccess();
    }

    @Override
    void start() {
        server().start(startCommand());
    }

    private String startCommand() {
        return "nbd %s --monitor %s %s".formatted(server().nbdOptions(), server().unixMonitor(), server().image());
    }

    @Override
    String guestUri() {
        return "nbd://" + server().listen();
    }

    @Override
    void awaitHealthy() {
        lockstep("disk status --monitor " + server().unixMonitor());
    }

    @Override
    void checkCopies() throws IOException {
        assertArrayEquals(base, Files.readAllBytes(server().image()), "the base");
        Path flat = scratch.resolve("flat.raw");
        lockstep("img convert --force -U -O raw %s %s".formatted(current(), flat));
        assertHasDisk(flat);
    }

    @Override
    void runCommandsAsRoot() {
        currentName = "second.qcow2";
        lockstep("disk snapshot --monitor %s %s".formatted(server().unixMonitor(), current()));
        restart(() -> lockstep("img check " + current()));
    }

    /// The server rejects a blank overlay, and serves the true one when it is put back.
    @Override
    void replaceWithBlank(Site site) {
        restart(() -> {
            Path aside = Files.move(current(), site.files().resolve("aside"));
            Path blank = scratch.resolve("blank.qcow2");
            lockstep("img create --force -f qcow2 -u -b disk.raw -F raw %s %d".formatted(blank, SIZE));
            site.createFile(current(), Files.readAllBytes(blank));
            String refusal = site.run(startCommand()).expectErrorLine();
            assertTrue(refusal.contains(currentName), refusal);
            Files.delete(current());
            Files.move(aside, current());
        });
    }

    @Override
    void installLargerDrive() throws IOException {
        currentName = "device";
        server().createDevice(current(), new byte[LARGER_SIZE]);
        lockstep("disk move -O raw --monitor %s %s".formatted(server().unixMonitor(), current()));
        restart(() -> {});
    }
}
