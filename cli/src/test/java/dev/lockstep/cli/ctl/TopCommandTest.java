package dev.lockstep.cli.ctl;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

class TopCommandTest {
    @TempDir
    private Path directory;

    @Test
    void a_hub_has_a_line_for_each_machine() throws Exception {
        assertEquals(
                List.of(
                        "vm1: behind, lag 75 s, 1 KiB queued, 0 B out of sync",
                        "vm2: synchronising, 0 B queued, 2 MiB out of sync"),
                machines("hub-status", """
                    [{"name": "vm1", "state": "behind", "lagSeconds": 75, "waitingBytes": 1024, "staleBytes": 0},
                     {"name": "vm2", "state": "synchronising", "lagSeconds": null, "staleBytes": 2097152}]"""));
    }

    @Test
    void an_agent_without_a_recovery_point_shows_no_lag() throws Exception {
        assertEquals(List.of("vm1: away, 0 B queued, 64 KiB out of sync"), machines("query-agent", """
            {"machine": "vm1", "state": "away", "behind-ms": -1, "waiting-bytes": 0, "stale-bytes": 65536}"""));
    }

    private List<String> machines(String command, String json) throws Exception {
        JsonNode answer = new ObjectMapper().readTree(json);
        try (QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            server.register(command, List.of(), (_, _) -> answer);
            Address address = server.listen(new Address.Unix(directory.resolve("qmp.sock")));
            try (QmpClient client = QmpClient.connect(address, Duration.ofMinutes(1), new QmpClient.Listener() {})) {
                return TopCommand.machines(client);
            }
        }
    }
}
