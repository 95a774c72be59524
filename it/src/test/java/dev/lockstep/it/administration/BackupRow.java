package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/// A served raw image, and a repository on a second drive of its host. Each check takes a backup.
final class BackupRow extends Row {
    /// The contents of the backups, from the ID 1 on.
    private final List<byte[]> backups = new ArrayList<>();

    private boolean hasTcpMonitor;

    @Override
    List<String> siteNames() {
        return List.of("disk", "repository");
    }

    private Site server() {
        return sites.getFirst();
    }

    private Site repository() {
        return sites.getLast();
    }

    private String monitor() {
        return hasTcpMonitor ? server().tcpMonitor() : server().unixMonitor();
    }

    @Override
    void create(Column column) throws IOException {
        server().createFile(server().image(), expected);
        start();
    }

    @Override
    void start() {
        server().start("nbd %s --monitor %s %s".formatted(server().nbdOptions(), monitor(), server().image()));
    }

    @Override
    void stop() {
        server().signalStop();
        server().awaitStop();
    }

    @Override
    String guestUri() {
        return "nbd://" + server().listen();
    }

    @Override
    void awaitHealthy() {
        if (!backups.isEmpty()) {
            lockstep("backup verify --repo " + repository().files());
        }
    }

    private String backupCommand() {
        return "backup run --monitor %s --repo %s"
                .formatted(monitor(), repository().files());
    }

    /// Restores the new backup, the one before it, and the first.
    @Override
    void checkCopies() throws IOException {
        repository().run(backupCommand()).expectSuccess();
        backups.add(expected.clone());
        Path restored = scratch.resolve("restored.raw");
        for (int id : List.of(backups.size(), Math.max(1, backups.size() - 1), 1)) {
            lockstep(
                    "backup restore --repo %s --at %d %s".formatted(repository().files(), id, restored));
            assertArrayEquals(backups.get(id - 1), Files.readAllBytes(restored), "backup " + id);
            Files.delete(restored);
        }
    }

    @Override
    void runCommandsAsRoot() {
        lockstep(backupCommand());
        backups.add(expected.clone());
        lockstep("backup prune --compact --keep-last 9 --repo " + repository().files());
    }

    /// A blank disk gets a full backup, and the earlier ones remain. A blank repository starts with a full backup.
    @Override
    void replaceWithBlank(Site site) {
        restart(() -> {
            site.empty();
            if (site.equals(server())) {
                expected = new byte[SIZE];
                site.createFile(site.image(), expected);
            } else {
                backups.clear();
            }
        });
    }

    @Override
    void renumber() {
        hasTcpMonitor = true;
        super.renumber();
    }

    /// The disk moves to a block device, which cannot store the dirty bitmaps across the restart.
    @Override
    void installLargerDrive() throws IOException {
        Path device = server().files().resolve("device");
        server().createDevice(device, new byte[LARGER_SIZE]);
        lockstep("disk move --monitor %s %s".formatted(monitor(), device));
        restart(repository()::moveToLargerFileSystem);
    }
}
