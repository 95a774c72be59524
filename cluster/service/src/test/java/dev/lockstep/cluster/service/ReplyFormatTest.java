package dev.lockstep.cluster.service;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/// Checks that typed results keep the JSON of the releases.
class ReplyFormatTest {
    private static <R extends Record> R roundTrip(Call<?, R> call, String text) throws IOException {
        R result = RecordJson.parse(text, call.result());
        assertEquals(text, Json.text(RecordJson.value(result)).replace(" ", ""));
        return result;
    }

    @Test
    void stopHasAMemberForEachHost() throws IOException {
        assertEquals(
                Map.of("a", "stopped", "b", "offline"),
                roundTrip(ClusterCalls.STOP, "{\"a\":\"stopped\",\"b\":\"offline\"}")
                        .hosts());
    }

    @Test
    void verifyOmitsEmptyVotesAndSnapshots() throws IOException {
        VolumeCalls.Compared step = roundTrip(
                VolumeCalls.VERIFY, "{\"endBytes\":8,\"diskBytes\":9,\"differing\":[{\"offset\":0,\"length\":4}]}");
        assertEquals(List.of(), step.votes());
        assertEquals(List.of(), step.snapshots());
    }
}
