package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/// When the primary role moves to a host whose clients only read.
class ReaderFollowingTest {
    private static final Duration BUSY = Duration.ofMillis(8);

    /// Reads through a new connection to a host and through further ones for 9 s, and returns the primary.
    private static String primaryAfterReads(VolumeSite cluster, String host, Duration pause, BlockDevice... others)
            throws IOException, InterruptedException {
        try (BlockDevice disk = cluster.open(host)) {
            for (Deadline end = Deadline.after(Duration.ofSeconds(9)); end.pause(pause); ) {
                assertWritten(disk, 1);
                for (BlockDevice other : others) {
                    assertWritten(other, 1);
                }
            }
        }
        return String.valueOf(cluster.on(host).volume(VOLUME).primary());
    }

    @Test
    void the_role_follows_only_a_busy_reader_and_leaves_it_for_a_writer() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String reader = hosts.getLast();
            assertEquals(hosts.getFirst(), primaryAfterReads(cluster, reader, Duration.ofMillis(100)));
            assertEquals(reader, primaryAfterReads(cluster, reader, BUSY));
            try (BlockDevice reading = cluster.open(reader);
                    BlockDevice writing = cluster.open(hosts.get(1))) {
                for (int block = 2; block < 20; block++) {
                    write(writing, block);
                    assertWritten(reading, block);
                    Time.sleep(Duration.ofSeconds(1));
                }
                assertEquals(hosts.get(1), primaryAfterReads(cluster, reader, BUSY));
            }
        });
    }

    @Test
    void the_role_stays_with_an_idle_writer() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            try (BlockDevice writing = cluster.open(hosts.getFirst())) {
                write(writing, 2);
                Time.sleep(Duration.ofSeconds(20));
                assertEquals(hosts.getFirst(), primaryAfterReads(cluster, hosts.getLast(), BUSY));
            }
        });
    }

    @Test
    void the_role_stays_with_a_writer_that_has_been_idle_since_the_role_followed_it() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String writer = hosts.get(1);
            try (BlockDevice writing = cluster.open(writer)) {
                for (int count = 0; count < 5; count++) {
                    write(writing, 2);
                    Time.sleep(Duration.ofSeconds(20));
                }
                assertEquals(writer, cluster.on(writer).volume(VOLUME).primary());
                assertEquals(writer, primaryAfterReads(cluster, hosts.getLast(), BUSY));
            }
        });
    }

    @Test
    void an_idle_client_that_has_never_written_does_not_keep_the_role() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            try (BlockDevice writing = cluster.open(hosts.get(1))) {
                write(writing, 2);
            }
            try (BlockDevice _ = cluster.open(hosts.getFirst())) {
                Time.sleep(Duration.ofSeconds(20));
                assertEquals(hosts.getLast(), primaryAfterReads(cluster, hosts.getLast(), BUSY));
            }
        });
    }

    @Test
    void the_role_stays_while_two_hosts_read() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            try (BlockDevice second = cluster.open(hosts.get(1))) {
                assertEquals(hosts.getFirst(), primaryAfterReads(cluster, hosts.getLast(), BUSY, second));
            }
        });
    }

    @Test
    void the_role_does_not_follow_to_a_drained_host() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.on(hosts.getLast()).drain(hosts.getLast(), false, false);
            assertEquals(hosts.getFirst(), primaryAfterReads(cluster, hosts.getLast(), BUSY));
        });
    }

    @Test
    void readers_that_take_turns_stop_moving_the_role() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            assertEquals(hosts.getLast(), primaryAfterReads(cluster, hosts.getLast(), BUSY));
            assertEquals(hosts.getFirst(), primaryAfterReads(cluster, hosts.getFirst(), BUSY));
            assertEquals(hosts.getFirst(), primaryAfterReads(cluster, hosts.getLast(), BUSY));
        });
    }

    @Test
    void an_isolated_reader_that_had_the_role_receives_no_stale_data() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String reader = hosts.getLast();
            assertEquals(reader, primaryAfterReads(cluster, reader, BUSY));
            try (BlockDevice reading = cluster.open(reader);
                    BlockDevice writing = cluster.open(hosts.getFirst())) {
                Site.NAMES.stream()
                        .filter(it -> !it.equals(reader))
                        .forEach(it -> cluster.site().topology().setCut(reader, it, true));
                write(writing, 2);
                assertThrows(IOException.class, () -> assertWritten(reading, 2));
            }
            cluster.site().topology().repairLinks();
            try (BlockDevice reading = cluster.open(reader)) {
                assertWritten(reading, 1, 2);
            }
        });
    }
}
