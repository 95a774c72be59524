package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// A cluster with so many volumes that its hosts handle the changes of membership records together.
@Slow
class ManyVolumesTest {
    private static final int VOLUMES = 32;
    private static final int MOVES = 2;

    @Test
    void each_change_of_the_members_is_one_event() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            for (int index = 1; index < VOLUMES; index++) {
                VolumeStatus _ = client.create("idle" + index, VOLUME_BYTES, 1);
            }
            VolumeStatus volume = client.create(VOLUME, VOLUME_BYTES, 2);
            List<String> expected = new ArrayList<>();
            for (int move = 0; move < MOVES; move++) {
                String from = Objects.requireNonNull(volume.primary());
                Set<String> before = members(volume);
                VolumeStatus _ = client.move(VOLUME, from, null);
                volume = cluster.awaitVolume(
                        "alpha", it -> it.settled() && !members(it).contains(from));
                String to = members(volume).stream()
                        .filter(it -> !before.contains(it))
                        .findFirst()
                        .orElseThrow();
                expected.add("copying a new replica to " + to);
                expected.add("the new replica on %s is in sync".formatted(to));
            }
            Time.sleep(Duration.ofSeconds(2));
            var query = new ClusterCalls.EventQuery(null, null, "rebuild", null, VOLUME, null, 100);
            assertEquals(
                    expected,
                    client.call(ClusterCalls.EVENTS, query).events().stream()
                            .map(ClusterEvent::message)
                            .toList());
        });
    }
}
