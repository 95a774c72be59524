package dev.lockstep.cli.ctl;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.node.ArrayNode;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class JobWatchTest {
    @TempDir
    private Path directory;

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"running", "waiting", "aborting"})
    void a_failed_job_is_never_reported_as_completed(String status) throws Exception {
        assertEquals("job 'j' has failed: disk full", failure(status, "BLOCK_JOB_COMPLETED", "disk full"));
    }

    @Slow
    @Test
    void a_cancelled_job_is_never_reported_as_completed() throws Exception {
        assertEquals("job 'j' was cancelled", failure("running", "BLOCK_JOB_CANCELLED", ""));
    }

    /// Watches a job that ends with an event and is dismissed between two queries, and returns the error.
    private String failure(String status, String event, String error) throws Exception {
        AtomicBoolean asked = new AtomicBoolean();
        JobWatch watch = new JobWatch();
        try (QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            server.register("query-jobs", List.of(), (_, _) -> {
                ArrayNode jobs = Json.array();
                if (asked.getAndSet(true)) {
                    server.event(event, Json.object().put("device", "j").put("error", error));
                } else {
                    jobs.add(Json.object().put("id", "j").put("status", status));
                }
                return jobs;
            });
            Address address = server.listen(new Address.Unix(directory.resolve("qmp.sock")));
            try (QmpClient client = QmpClient.connect(address, Duration.ofMinutes(1), watch)) {
                IOException failed = assertThrows(IOException.class, () -> watch.run(client, "j"));
                return String.valueOf(failed.getMessage());
            }
        }
    }
}
