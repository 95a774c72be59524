package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import tools.jackson.databind.JsonNode;

/// A quorum of two images on its server's host, and of an export. The site `b` is only a second drive of that host.
final class QuorumRow extends Row {
    private String secondName = "disk.raw";

    @Override
    List<String> siteNames() {
        return List.of("a", "b", "export");
    }

    private Site server() {
        return sites.getFirst();
    }

    private Site export() {
        return sites.getLast();
    }

    private Path second() {
        return sites.get(1).files().resolve(secondName);
    }

    @Override
    void create(Column column) throws IOException {
        for (Site site : sites) {
            site.createFile(site.image(), site.equals(server()) ? expected : new byte[SIZE]);
        }
        start();
    }

    /// The previous release, which an upgrade begins with, fills a blank child only with `repair`.
    @Override
    void start() {
        export().start("nbd %s %s".formatted(export().nbdOptions(), export().image()));
        server().start("nbd %s --monitor %s quorum:2/3,repair:%s:%s:nbd://%s"
                .formatted(
                        server().nbdOptions(), server().unixMonitor(), server().image(), second(), export().listen()));
    }

    @Override
    void stop() {
        for (Site site : List.of(server(), export())) {
            site.signalStop();
            site.awaitStop();
        }
    }

    @Override
    String guestUri() {
        return "nbd://" + server().listen();
    }

    @Override
    void awaitHealthy() {
        eventually(() -> {
            JsonNode children = query(server().unixMonitor(), "query-quorum");
            assertEquals(
                    List.of("in-sync", "in-sync", "in-sync"), children.findValuesAsString("state"), children::toString);
        });
        lockstep("quorum status --monitor " + server().unixMonitor());
    }

    @Override
    void checkCopies() {
        for (Path image : List.of(server().image(), second(), export().image())) {
            eventually(() -> assertHasDisk(image));
        }
    }

    @Override
    void runCommandsAsRoot() {
        lockstep("quorum verify --repair --monitor " + server().unixMonitor());
        restart(() -> {
            String images = "quorum:2/3:%s:%s:%s".formatted(server().image(), second(), export().image());
            lockstep("img info -f raw " + images);
            lockstep("quorum verify --repair " + images);
        });
        awaitHealthy();
    }

    /// The blank child is filled.
    @Override
    void replaceWithBlank(Site site) {
        restart(() -> {
            site.empty();
            site.createFile(site.image(), new byte[SIZE]);
        });
    }

    @Override
    void installLargerDrive() throws IOException {
        Path old = second();
        secondName = "device";
        sites.get(1).createDevice(second(), new byte[LARGER_SIZE]);
        lockstep("quorum replace --monitor %s %s %s".formatted(server().unixMonitor(), old, second()));
        check();
        restart(() -> {});
    }
}
