package dev.lockstep.cli.ctl;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Slow;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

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

    @Slow
    @Test
    void a_pending_job_that_finalizes_itself_is_followed_to_its_end() throws Exception {
        assertEquals("job 'j' has failed: full", failure("pending", "BLOCK_JOB_COMPLETED", "full"));
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"job-complete, id", "block-job-complete, device", "block-job-cancel, device", "job-finalize, id"})
    void a_completion_and_a_later_watch_report_the_result(String command, String key) throws Exception {
        JobWatch watch = new JobWatch();
        try (QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(server);
                QmpClient client = QmpClient.connect(
                        server.listen(new Address.Unix(directory.resolve("qmp.sock"))), Duration.ofMinutes(1), watch)) {
            FaultDevice target = new FaultDevice(new Gate(new MemoryDevice(1 << 20)));
            daemon.graph().add(new Node("disk", "memory", "", new MemoryDevice(1 << 20), Map.of()));
            daemon.graph().add(new Node("target", "memory", "", target, Map.of()));
            boolean finalizes = command.equals("job-finalize");
            ObjectNode job = Json.object().put(key, "j");
            for (boolean fails : List.of(true, false)) {
                watch.execute(
                        client,
                        "blockdev-mirror",
                        Json.object()
                                .put("job-id", "j")
                                .put("device", "disk")
                                .put("target", "target")
                                .put("sync", "full")
                                .put("auto-finalize", !finalizes));
                watch.run(client, "j");
                if (finalizes) {
                    watch.execute(client, "job-complete", job);
                }
                if (fails) {
                    target.add(
                            Fault.error(Kind.NO_SPACE).on(Fault.Operation.FLUSH).times(1));
                    String error = "job 'j' has failed: No space left on device";
                    assertEquals(
                            error,
                            assertThrows(IOException.class, () -> watch.execute(client, command, job))
                                    .getMessage());
                    assertEquals(
                            error,
                            assertThrows(IOException.class, () -> watch.run(client, null))
                                    .getMessage());
                } else {
                    watch.execute(client, command, job);
                    assertTrue(
                            watch.execute(client, "query-jobs", Json.object()).isEmpty());
                    watch.run(client, "j");
                }
            }
        }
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
            ObjectNode details =
                    Json.object().put("device", "j").put("status", status).put("auto-finalize", true);
            server.register(
                    "query-block-jobs", List.of(), (_, _) -> Json.array().add(details));
            Address address = server.listen(new Address.Unix(directory.resolve("qmp.sock")));
            try (QmpClient client = QmpClient.connect(address, Duration.ofMinutes(1), watch)) {
                IOException failed = assertThrows(IOException.class, () -> watch.run(client, "j"));
                return String.valueOf(failed.getMessage());
            }
        }
    }
}
