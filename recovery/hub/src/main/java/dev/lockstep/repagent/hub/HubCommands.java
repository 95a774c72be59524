package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.repagent.hub.failover.Failover;
import dev.lockstep.repagent.hub.failover.FinalSync;
import dev.lockstep.repagent.hub.failover.WritableClone;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.RecoveryPointSelector;
import dev.lockstep.repagent.hub.storage.Verifier;
import java.io.IOException;
import java.time.Instant;
import java.util.List;
import java.util.Objects;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The QMP commands of the hub, which `lockstep hub` uses. `docs/qmp.md` lists them.
final class HubCommands {
    static final String FAILOVER_PROGRESS = "HUB_FAILOVER_PROGRESS";

    private final Hub hub;

    private record OneMachine(
            @Argument("The name of the machine.") String machine) {}

    private record AnyMachine(
            @Argument("The name of a machine. Default: all machines.") @Nullable
            String machine) {}

    private record Mark(
            @Argument("The name of the machine.") String machine,
            @Argument("The name of the new recovery point.") String name,

            @Argument(
                    value = "Run the agent's freeze hook, for a file-system-consistent recovery point.",
                    otherwise = "false")
            boolean quiesce) {}

    private record TestRecovery(
            @Argument("The name of the machine.") String machine,

            @Argument("The recovery point: a name or a time. Default: the newest.") @Nullable
            String at,

            @Argument(
                    value = "End the test and discard its writes. The reply's `ended` is false if no test was running.",
                    otherwise = "false")
            boolean end) {}

    private record Recover(
            @Argument("The name of the machine.") String machine,

            @Argument("The recovery point: a name or a time. Default: the newest.") @Nullable
            String at,

            @Argument(
                    value = "Do not wait for the agent's writes, and discard those of an earlier failover.",
                    otherwise = "false")
            boolean force) {}

    private record Return(
            @Argument("The name of the machine.") String machine,

            @Argument(
                    value =
                            "Skip the checks of free space and growth. A hub without space then deletes its copy of the guest's writes.",
                    otherwise = "false")
            boolean force,

            @Argument(
                    value = "Replace the blocks of the recovered disks that are reported as damaged with zeroes.",
                    otherwise = "false")
            boolean zeroDamaged,

            @Argument(
                    value = "Do not keep the source host's unreplicated writes as a recovery point.",
                    otherwise = "false")
            boolean discardUnreplicated) {}

    private record Accept(
            @Argument("The name of the machine.") String machine,

            @Argument("The ID from the `advice` of `hub-status`.")
            String agent,

            @Argument(
                    value =
                            "Let a failback erase disks with unknown data. Without a failover, do not keep the last recovery point.",
                    otherwise = "false")
            boolean force) {}

    private record TimelineQuery(
            @Argument("The name of a machine. Default: all machines.") @Nullable
            String machine,

            @Argument(value = "The most time buckets to return, from 1 to 10000.", otherwise = "120")
            long buckets) {}

    HubCommands(Hub hub) {
        this.hub = hub;
    }

    List<Command<?>> commands() {
        return List.of(
                new Command<>(
                        "hub-status",
                        "Returns a list with the state, replication lag and recovery point range of each machine.",
                        AnyMachine.class,
                        this::status),
                new Command<>(
                        "hub-points",
                        "Returns the recovery points of a machine, oldest first. `kept` marks the last one before a disk was compared in full, and one with the writes that a failback has replaced.",
                        OneMachine.class,
                        this::points),
                new Command<>("hub-mark", "Creates a named recovery point and returns it.", Mark.class, this::mark),
                new Command<>(
                        "hub-test",
                        "Starts a recovery test and returns the URIs of its writable disks. Replication continues.",
                        TestRecovery.class,
                        this::test),
                new Command<>(
                        "hub-recover",
                        "Fails a machine over to the hub and returns the URIs of its writable disks. Without `at`, it waits for the writes of a connected agent. `complete` is false if writes may be missing, and `ageSeconds` is the age of the data.",
                        Recover.class,
                        this::recover),
                Command.action(
                        "hub-return",
                        "Starts the failback of a recovered machine. Copying begins when its agent connects.",
                        Return.class,
                        given -> hub.known(given.machine())
                                .failover()
                                .startFailback(given.force(), given.zeroDamaged(), given.discardUnreplicated())),
                Command.action(
                        "hub-accept",
                        "Accepts an agent that lacks the current token. Its disks overwrite the replica; if the machine is recovered, the failback overwrites its disks.",
                        Accept.class,
                        given -> hub.known(given.machine()).agents().accept(given.agent(), given.force())),
                Command.action(
                        "hub-verify",
                        "Starts to verify the checksums of all stored data in the background, unless that is already running.",
                        AnyMachine.class,
                        given -> machines(given)
                                .forEach(machine -> machine.verifier().start())),
                new Command<>(
                        "hub-verify-status",
                        "Returns a list with the progress of each machine's verification and the damage found.",
                        AnyMachine.class,
                        this::verifyStatus),
                new Command<>(
                        "hub-timeline",
                        "Returns a list with each machine's recovery points counted in time buckets, and its named recovery points.",
                        TimelineQuery.class,
                        this::timeline),
                Command.action("quit", "Stops the hub.", Command.Nothing.class, _ -> hub.quit()));
    }

    private List<ProtectedMachine> machines(AnyMachine given) throws IOException {
        return given.machine() == null ? List.copyOf(hub.machines()) : List.of(hub.known(given.machine()));
    }

    private JsonNode status(AnyMachine given) throws IOException {
        ArrayNode all = Json.array();
        machines(given).forEach(machine -> all.add(Json.of(machine.status())));
        if (given.machine() == null) {
            hub.failed().forEach((name, why) -> all.add(Json.of(MachineStatus.failed(name, why))));
        }
        return all;
    }

    private JsonNode verifyStatus(AnyMachine given) throws IOException {
        ArrayNode all = Json.array();
        machines(given).forEach(machine -> all.add(Json.of(machine.verifier().report())));
        if (given.machine() == null) {
            hub.failed()
                    .forEach((name, why) -> all.add(Json.of(new Verifier.Report(name, false, 0, 0, why, List.of()))));
        }
        return all;
    }

    private JsonNode timeline(TimelineQuery given) throws IOException {
        if (given.buckets() < 1 || given.buckets() > Timeline.BUCKETS_MAX) {
            throw new QmpException("Parameter 'buckets' must be from 1 to " + Timeline.BUCKETS_MAX);
        }
        ArrayNode all = Json.array();
        for (ProtectedMachine machine : machines(new AnyMachine(given.machine()))) {
            all.add(Json.of(Timeline.of(
                    machine.name(), machine.points(), machine.catalog().now(), (int) given.buckets())));
        }
        return all;
    }

    private JsonNode points(OneMachine given) throws IOException {
        ArrayNode all = Json.array();
        ProtectedMachine machine = hub.known(given.machine());
        PointCatalog catalog = machine.catalog();
        UnaryOperator<Instant> listing = catalog.listing();
        for (Segment segment : catalog.segments()) {
            StartPoint stored = Objects.requireNonNull(segment.start());
            ObjectNode point = point(stored, listing).put("exactTime", RecoveryPointSelector.exactTime(stored.time()));
            ArrayNode volumes = point.putArray("volumes");
            catalog.volumes(segment).values().forEach(volume -> volumes.add(volume.name()));
            all.add(point.put("kept", machine.kept().isKept(segment)));
        }
        return all;
    }

    private JsonNode mark(Mark given) throws IOException, InterruptedException {
        ProtectedMachine machine = hub.known(given.machine());
        return point(
                machine.mark(given.name(), given.quiesce()), machine.catalog().listing());
    }

    private static ObjectNode point(StartPoint point, UnaryOperator<Instant> listing) {
        return Json.object()
                .put("time", RecoveryPointSelector.exactTime(listing.apply(point.time())))
                .put("name", point.name())
                .put("quiesced", point.quiesced());
    }

    private JsonNode test(TestRecovery given) throws IOException, InterruptedException {
        ProtectedMachine machine = hub.known(given.machine());
        if (given.end()) {
            return Json.object().put("ended", machine.endTest());
        }
        return disks(machine, machine.test(given.at()));
    }

    private JsonNode recover(Recover given, @Nullable Caller caller) throws IOException, InterruptedException {
        ProtectedMachine machine = hub.known(given.machine());
        Failover.Outcome outcome = machine.failover().recover(given.at(), given.force(), new FinalSync.Requester() {
            @Override
            public boolean hasLeft() {
                return caller != null && caller.hasLeft();
            }

            @Override
            public void report(long receivedBytes, long staleBytes) {
                ObjectNode data = Json.object().put("machine", given.machine());
                data.put("receivedBytes", receivedBytes).put("staleBytes", staleBytes);
                hub.monitor().event(FAILOVER_PROGRESS, data);
            }
        });
        return disks(machine, outcome.disks())
                .put("complete", outcome.isComplete())
                .put("ageSeconds", Math.max(0, outcome.age().toSeconds()));
    }

    /// Returns the recovery point of a clone and the URIs of its disks.
    private ObjectNode disks(ProtectedMachine machine, WritableClone clone) {
        var answer = Json.object();
        StartPoint point = clone.start().start();
        if (point != null) {
            answer.set("point", point(point, machine.catalog().listing()));
        }
        ArrayNode uris = answer.putArray("disks");
        ClientTls tls = hub.options().tls().client(hub.exportAddress());
        UriTls credentials = tls == null ? null : tls.credentials().toUri(tls.hostname());
        for (Export export : clone.exports()) {
            uris.add(new NbdUri(hub.exportAddress(), export.name(), credentials).format());
        }
        return answer;
    }
}
