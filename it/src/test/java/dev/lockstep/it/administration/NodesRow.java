package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.util.List;
import tools.jackson.databind.JsonNode;

/// What a pair and members share: a `colo node` on each site. The guest runs on the first site, which is the primary
/// whenever the nodes are stopped.
abstract class NodesRow extends Row {
    /// Returns the options that name a node's addresses and its peers.
    abstract String peerOptions(Site site);

    @Override
    void create(Column column) throws IOException {
        for (Site site : sites) {
            byte[] contents = site.equals(sites.getFirst()) ? expected : new byte[SIZE];
            if (column == Column.LARGER_DRIVE) {
                site.createDevice(site.image(), contents);
            } else {
                site.createFile(site.image(), contents);
            }
        }
        start();
        eventually(() -> lockstep("colo promote --monitor " + sites.getFirst().tcpMonitor()));
    }

    @Override
    void start() {
        for (Site site : sites.reversed()) {
            site.start("colo node --name vm1 --mode sync --heartbeat-timeout 10 -f raw --disk %s --export unix:%s %s%s"
                    .formatted(
                            site.image(),
                            site.socket("guest"),
                            peerOptions(site),
                            site.stateOption(site.files().resolve("state"))));
        }
    }

    @Override
    String guestUri() {
        return "nbd+unix:///vm1?socket=" + sites.getFirst().socket("guest");
    }

    @Override
    void awaitHealthy() {
        makePrimary(sites.getFirst());
    }

    private void makePrimary(Site site) {
        Site primary = awaitRunning();
        if (!primary.equals(site)) {
            lockstep("colo switchover --monitor %s --to %s".formatted(primary.tcpMonitor(), site.tcpMonitor()));
            assertEquals(site.name, awaitRunning().name);
        }
    }

    /// Waits until all nodes are in sync, and returns the primary.
    private Site awaitRunning() {
        eventually(() -> {
            List<JsonNode> all = sites.stream().map(NodesRow::status).toList();
            assertTrue(
                    all.stream()
                            .allMatch(it -> it.path("state").asString().equals("running")
                                    && it.path("inSync").asBoolean()
                                    && !it.hasNonNull("error")),
                    all::toString);
        });
        return sites.stream()
                .filter(it -> status(it).path("role").asString().equals("primary"))
                .findFirst()
                .orElseThrow();
    }

    private static JsonNode status(Site site) {
        return query(site.tcpMonitor(), "colo-status");
    }

    @Override
    void checkCopies() {
        sites.forEach(site -> eventually(() -> assertHasDisk(site.image())));
        // This also compares the data with its checksums.
        lockstep("colo verify --monitor " + sites.getFirst().tcpMonitor());
    }

    @Override
    void runCommandsAsRoot() {
        sites.forEach(site -> lockstep("img info -U -f raw " + site.image()));
    }

    /// The blank node is filled.
    @Override
    void replaceWithBlank(Site site) throws IOException {
        restart(() -> {
            site.empty();
            site.createFile(site.image(), new byte[SIZE]);
        });
    }

    /// A secondary gets a larger drive that has former data, which the operator gives up. The disk keeps its size
    /// while that node is the primary.
    @Override
    void installLargerDrive() throws IOException {
        Site site = sites.getLast();
        site.signalStop();
        site.awaitStop();
        write();
        site.createDevice(site.image(), randomBytes(LARGER_SIZE));
        start();
        eventually(() -> assertTrue(status(site).path("advice").asString().contains("colo resync --force")));
        lockstep("colo resync --force --monitor " + sites.getFirst().tcpMonitor());
        makePrimary(site);
        assertEquals(SIZE, read("nbd+unix:///vm1?socket=" + site.socket("guest")).length);
        check();
        restart(() -> {});
    }
}
