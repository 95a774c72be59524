package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestStatus.PauseReason;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The replies of the guests' commands, as the releases send them.
class GuestCallsTest {
    private static final String ADDED = """
            {"name": "vm", "state": "paused", "requested": "running", "host": "a", "destination": null,
             "volumes": ["vm-vda"], "restartAfterSeconds": 30, "pauseReason": "I/O error", "restartCause": null,
             "policy": null, "notes": ["a note"], "warnings": ["a warning"]}""";

    @Test
    void the_warnings_are_a_member_of_the_status() throws IOException {
        JsonNode reply = Json.parse(ADDED);
        GuestCalls.Added added = RecordJson.read(reply, GuestCalls.ADD.result());
        assertEquals(PauseReason.IO_ERROR, added.status().pauseReason());
        assertEquals(List.of("a warning"), added.warnings());
        assertEquals(Json.text(reply), RecordJson.text(added));
    }

    @Test
    void the_states_keep_their_names() {
        assertEquals(
                "[running, paused, resuming, migrating, stopping, stopped, fencing, starting, lost, removing, removed, unknown]",
                List.of(State.values()).toString());
        assertEquals(
                "[operator, I/O error, no space, service stopped, libvirt, unknown]",
                List.of(PauseReason.values()).toString());
    }

    @Test
    void a_state_of_a_later_release_is_readable_and_is_not_stopped() throws IOException {
        ObjectNode reply = ((ObjectNode) Json.parse(ADDED))
                .put("state", "hibernating")
                .put("requested", "stopped")
                .put("pauseReason", "heat");
        GuestStatus status = RecordJson.read(reply, GuestStatus.class);
        assertEquals(State.UNKNOWN, status.state());
        assertFalse(status.isStopped());
    }
}
