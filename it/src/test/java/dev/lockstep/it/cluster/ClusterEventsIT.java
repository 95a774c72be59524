package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Runs `cluster events` after a night of faults.
@NeedsPeers
class ClusterEventsIT {
    private static final List<String> HOSTS = List.of("a", "b", "c", "d");
    private static final Duration TIMEOUT = Duration.ofSeconds(90);

    @TempDir
    private Path directory;

    @Test
    @Timeout(300)
    void the_events_of_all_hosts_are_listed_and_survive_restarts() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, HOSTS.toArray(String[]::new))) {
            VolumeStatus created = cluster.on("a").create("vm1", SIZE, 3);
            String lost = Objects.requireNonNull(created.primary());
            String spare = HOSTS.stream()
                    .filter(it -> !members(created).contains(it))
                    .findFirst()
                    .orElseThrow();
            repair(cluster, created, spare);
            assertRejected("vm0", () -> cluster.on(spare).delete("vm0", false));
            TestCluster.setReplaceAfter(cluster.on(lost), Duration.ofSeconds(1));
            awaitStored(cluster, "cluster set");

            cluster.crash(lost);
            VolumeStatus _ = cluster.awaitVolume(
                    spare, "vm1", it -> it.settled() && !members(it).contains(lost));
            String[] night = {
                "host +host %1$s: %1$s is offline or cut off from etcd".formatted(lost),
                "failover +volume vm1: the primary moved from %1$s to ., because %1$s did not respond".formatted(lost),
                "(?s)copying a new replica to %1$s.*the new replica on %1$s is in sync".formatted(spare),
                "the replica on %s was removed".formatted(lost),
                "command +on %s: volume delete vm0 failed: cannot delete".formatted(spare)
            };
            awaitEvents(spare, night);
            Peer.Result partial = events(spare, "--since 1h").expectSuccess();
            assertTrue(partial.errors().contains(lost + " does not respond"), partial::errors);
            assertFalse(partial.output().contains("cluster set"), partial::output);

            // All hosts restart, and answer without etcd.
            cluster.etcd.close();
            awaitEvents(spare, "etcd +hosts? .*: etcd is unavailable");
            awaitStored(cluster, lost + " is offline");
            awaitStored(cluster, "the replica on %s was removed".formatted(lost));
            cluster.crash(HOSTS.stream()
                    .filter(it -> !it.equals(lost) && !it.equals(spare))
                    .toArray(String[]::new));
            cluster.stop(spare);
            for (String host : HOSTS) {
                var _ = cluster.start(host);
            }
            awaitEvents(lost, night);
            awaitEvents(
                    lost,
                    "on %s: cluster set replace-after=1\n".formatted(lost),
                    "on a: volume create vm1 size=8388608 replicas=3\n",
                    "repair +volume vm1: repaired damaged data on " + lost,
                    "host %s: the service has stopped".formatted(spare));
            filter(lost, spare);
        }
    }

    /// Waits until an event is in a host's file, so that it and the host's earlier events survive a crash.
    private static void awaitStored(TestCluster cluster, String text) {
        await().atMost(TIMEOUT).ignoreException(NoSuchFileException.class).until(() -> {
            for (String host : HOSTS) {
                if (Files.readString(cluster.pool(host).resolve("events.jsonl")).contains(text)) {
                    return true;
                }
            }
            return false;
        });
    }

    private static void repair(TestCluster cluster, VolumeStatus volume, String host) throws Exception {
        try (RemoteDevice disk = cluster.open(host, "vm1")) {
            write(disk, 1);
        }
        Path image = cluster.pool(Objects.requireNonNull(volume.primary())).resolve("vm1@" + volume.id() + "/disk.raw");
        try (var file = new RandomAccessFile(image.toFile(), "rw")) {
            file.seek(5000);
            file.writeBytes("rot");
        }
        for (long at = 0; at < SIZE; ) {
            at = TestCluster.verify(cluster.on(host), "vm1", at, true).endBytes();
        }
    }

    private void filter(String lost, String spare) {
        JsonNode failovers = json(spare, "--kind failover --volume vm1 --host " + lost);
        assertEquals("vm1", failovers.at("/events/0/volumes/0").asString(), failovers::toString);
        assertEquals(
                List.of("failover"),
                failovers.findValuesAsString("kind").stream().distinct().toList());
        assertEquals(1, json(spare, "--volume vm0").path("events").size());
        assertEquals(0, json(spare, "--guest vm1").path("events").size());
        assertEquals(0, json(spare, "--until 1h").path("events").size());
        assertEquals(0, json(spare, "--since 2999-01-01").path("events").size());
        JsonNode newest = json(spare, "--limit 2");
        assertEquals(2, newest.path("events").size());
        assertTrue(newest.path("truncated").asBoolean());
        assertTrue(events(spare, "--kind falover").expectErrorLine().contains("choose one of"));
        assertTrue(events(spare, "--limit 0").expectErrorLine().contains("between 1 and"));
        assertTrue(events(spare, "--since yesterday").errors().contains("is not a time"));
    }

    private void awaitEvents(String host, String... patterns) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String output = events(host, "--since 1h").expectSuccess().output();
            for (String pattern : patterns) {
                assertTrue(Pattern.compile(pattern).matcher(output).find(), pattern + " in\n" + output);
            }
        });
    }

    /// Returns a reply without notes, which has the events of all hosts. Without etcd, a host has only 2 s to respond.
    private JsonNode json(String host, String options) {
        return await().atMost(TIMEOUT)
                .until(
                        () -> Json.parse(events(host, options + " --json")
                                .expectSuccess()
                                .output()),
                        it -> it.required("notes").isEmpty());
    }

    private Peer.Result events(String host, String options) {
        return Tool.run("cluster events %s --monitor unix:%s"
                .formatted(options, directory.resolve(host + ".control"))
                .split(" ", -1));
    }
}
