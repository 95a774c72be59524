package dev.lockstep.repagent.hub;

import static dev.lockstep.qmp.Parameter.Type.BOOLEAN;
import static dev.lockstep.qmp.Parameter.Type.STRING;
import static dev.lockstep.qmp.Parameter.optional;
import static dev.lockstep.qmp.Parameter.required;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.Release;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Arguments;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;

/// The hub's QMP monitor, over which `lockstep hub` drives it.
///
/// | command | what it answers |
/// |---|---|
/// | `hub-status` | [MachineStatus] of each machine, or of `machine` |
/// | `hub-points` | the moments of `machine`, oldest first |
/// | `hub-mark` | the moment that is now called `name` |
/// | `hub-test` | the URIs of the disks `at` a moment, which `end` forgets |
/// | `hub-recover` | the URIs of the disks from which the machine runs here |
/// | `hub-return` | nothing; `machine` goes home as its old side's agent connects |
/// | `quit` | |
final class HubMonitor implements AutoCloseable {
    private static final String MACHINE = "machine";
    private static final String AT = "at";

    private final QmpServer server = new QmpServer(Release.qmpVersion(), InstantSource.system());
    private final Hub hub;

    HubMonitor(Hub hub, HubOptions options) throws IOException {
        this.hub = hub;
        server.register("hub-status", List.of(optional(MACHINE, STRING)), (given, _) -> status(given));
        server.register("hub-points", List.of(required(MACHINE, STRING)), (given, _) -> points(given));
        server.register(
                "hub-mark",
                List.of(required(MACHINE, STRING), required("name", STRING), optional("quiesce", BOOLEAN)),
                (given, _) -> point(machine(given).mark(given.string("name"), given.bool("quiesce", false))));
        server.register(
                "hub-test",
                List.of(required(MACHINE, STRING), optional(AT, STRING), optional("end", BOOLEAN)),
                (given, _) -> test(given));
        server.register(
                "hub-recover",
                List.of(required(MACHINE, STRING), optional(AT, STRING)),
                (given, _) ->
                        disks(machine(given).recover(given.optionalString(AT).orElse(null))));
        server.register("hub-return", List.of(required(MACHINE, STRING)), (given, _) -> {
            machine(given).goHome();
            return Json.object();
        });
        server.register("quit", List.of(), (_, _) -> {
            hub.quit();
            return Json.object();
        });
        var _ = server.listen(options.monitor(), options.tls().server(options.monitor()));
    }

    /// Runs a command for this process itself.
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return server.execute(command, arguments);
    }

    private ProtectedMachine machine(Arguments given) throws IOException {
        return hub.known(given.string(MACHINE));
    }

    private JsonNode status(Arguments given) throws IOException {
        ArrayNode all = Json.array();
        for (ProtectedMachine machine : given.has(MACHINE) ? List.of(machine(given)) : List.copyOf(hub.machines())) {
            all.add(Json.of(machine.status()));
        }
        if (!given.has(MACHINE)) {
            hub.failed().forEach((name, why) -> all.add(Json.of(MachineStatus.failed(name, why))));
        }
        return all;
    }

    private JsonNode points(Arguments given) throws IOException {
        ArrayNode all = Json.array();
        machine(given).moments().forEach(moment -> all.add(point(moment)));
        return all;
    }

    private static JsonNode point(RecoveryPoint moment) {
        return Json.object()
                .put("time", MachineStatus.time(moment.time()))
                .put("name", moment.name())
                .put("quiesced", moment.quiesced());
    }

    private JsonNode test(Arguments given) throws IOException, InterruptedException {
        if (given.bool("end", false)) {
            machine(given).endTest();
            return Json.object();
        }
        return disks(machine(given).test(given.optionalString(AT).orElse(null)));
    }

    /// Which moment it is, and where the disks are.
    private JsonNode disks(Branch branch) {
        var answer = Json.object();
        RecoveryPoint moment = branch.start().start();
        if (moment != null) {
            answer.set("point", point(moment));
        }
        ArrayNode uris = answer.putArray("disks");
        for (Export export : branch.exports()) {
            uris.add(new NbdUri(
                            hub.exportAddress(),
                            export.name(),
                            hub.options().tls().uri(hub.exportAddress()))
                    .format());
        }
        return answer;
    }

    @Override
    public void close() {
        server.close();
    }
}
