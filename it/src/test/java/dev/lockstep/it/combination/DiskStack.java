package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.BACKING;
import static dev.lockstep.it.combination.Dimension.CACHE;
import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.FORMAT;
import static dev.lockstep.it.combination.Dimension.SECOND;
import static dev.lockstep.it.combination.Dimension.SIZE;
import static dev.lockstep.it.combination.Dimension.STORAGE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.image.switches.SwitchStore;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// A server process that crashes during a command of `lockstep disk`. It always restarts with its first command line.
final class DiskStack extends DaemonStack {
    /// How long the guest may write at the step. During a switch its requests are suspended, and never complete.
    private static final int GUEST_MILLIS = 400;

    private static final Path HOST_STATE = SwitchStore.HOST.directory().getParent();

    private final CrashPoint crash;

    /// The state directory of the server process, which is on the drive.
    private final Path state;

    private boolean hasStarted;

    DiskStack(Scenario scenario) {
        super(scenario);
        crash = scenario.crash;
        state = scenario.drive.root.resolve("state");
    }

    @Override
    void serve(boolean ownProcess) throws Exception {
        if (hasStarted) {
            server.restart();
            return;
        }
        hasStarted = true;
        // A user's `img create` has the same state directory as the server.
        copyOverlayLists(HOST_STATE, state);
        scenario.drive.sync();
        server.environment = crash.environment(scenario.directory) + " LOCKSTEP_STATE_DIR=" + state;
        if (chosen.is(CACHE, "default") && scenario.random.nextBoolean()) {
            String disk = image.served(chosen, "").equals(image.node())
                    ? image.arguments()
                    : Cli.SECRET + " json:" + image.served(chosen, "");
            server.start(
                    true,
                    "nbd -t -e 0 -x top -k %s --monitor unix:%s %s"
                            .formatted(server.exportSocket, server.monitorSocket, disk));
        } else {
            super.serve(true);
        }
    }

    void move() throws Exception {
        boolean force = chosen.is(STORAGE, "used-device");
        interruptAndRepeat("move " + (force ? "--force " : "") + newImage(false), 1);
    }

    void snapshot() throws Exception {
        interruptAndRepeat("snapshot " + newImage(true), chainLength() + 1);
    }

    void merge() throws Exception {
        boolean intoBacking = hasChain()
                && !chosen.is(BACKING, "overlay")
                && !chosen.is(SIZE, "short-backing")
                && scenario.random.nextBoolean();
        Image base = intoBacking ? backing : image;
        int length = intoBacking ? 1 : chainLength();
        addOverlay();
        image = base;
        // The file behind a loop device or an export lies in the disk's directory, and looks like another overlay.
        String merge = chosen.is(STORAGE, "used-device", "nbd") ? "merge --force" : "merge";
        interruptAndRepeat(
                intoBacking
                        ? merge + " --base " + disk().at("/chain/2/filename").asString()
                        : merge,
                length);
    }

    void pull() throws Exception {
        if (!hasChain() || !chosen.is(FORMAT, "qcow2", "qed", "overlay")) {
            addOverlay();
        }
        interruptAndRepeat("pull", 1);
    }

    private void addOverlay() throws Exception {
        Cli.run(commandLine("snapshot " + newImage(true)));
        work();
    }

    /// Chooses the disk's next image, and returns the arguments that name it.
    private String newImage(boolean isOverlay) throws Exception {
        // A snapshot overwrites data only by force.
        boolean isFile = (isOverlay && chosen.is(STORAGE, "used-device")) || scenario.random.nextInt(4) == 0;
        Storage.Location target = scenario.images.allocateTarget(guest.model.size(), isFile);
        String format = chosen.get(SECOND);
        var node = Cli.json("{'driver':'%s','file':%s}", format, target.node());
        image = Image.of(format.equals("luks") ? node.put("key-secret", "key") : node, !isOverlay || image.portable());
        return "-O %s %s".formatted(format, target.name());
    }

    private String commandLine(String arguments) {
        return "disk %s --monitor unix:%s%s"
                .formatted(arguments, server.monitorSocket, chosen.is(SECOND, "luks") ? "" : " --decrypt");
    }

    private void interruptAndRepeat(String arguments, int chainLength) throws Exception {
        String command = commandLine(arguments);
        crash.arm(scenario.random);
        FutureTask<Host.Outcome> first = begin(() -> Cli.outcome(command));
        Server.await("the step", () -> crash.isReached() || first.isDone());
        crash.disarm();
        if (!crash.isReached()) {
            requireSuccess(first.get());
        }
        crashUnderGuest();
        boolean hasSucceeded = first.get().status() == 0;
        restart();
        if (hasSucceeded) {
            assertResult(chainLength);
        }

        boolean repeatsSnapshot = arguments.startsWith("snapshot") && chainLength() == chainLength;
        if (repeatsSnapshot) {
            guest.writeOnce();
        }
        FutureTask<Host.Outcome> second = begin(() -> Cli.outcome(command));
        for (int round = 0; round < 10 && !second.isDone(); round++) {
            work();
        }
        if (repeatsSnapshot) {
            // The overlay has a write that its base lacks.
            assertTrue(
                    second.get().status() == 1 && second.get().output().contains("lacks those writes"),
                    second.get()::output);
        } else {
            requireSuccess(second.get());
        }
        assertResult(chainLength);
        for (JsonNode file : disk().at("/operation/deletable")) {
            scenario.storage.delete(file.asString());
        }
        try (Stream<Path> files = Files.list(scenario.drive.root)) {
            assertEquals(
                    List.of(),
                    files.filter(it -> it.toString().endsWith(".partial")).toList());
        }
    }

    private void crashUnderGuest() throws Exception {
        FutureTask<Boolean> writer = begin(() -> {
            guest.workUntilFailure();
            return true;
        });
        try {
            Boolean _ = writer.get(GUEST_MILLIS, TimeUnit.MILLISECONDS);
        } catch (TimeoutException _) {
            System.out.println("the guest is waiting");
        }
        server.kill();
        Boolean _ = writer.get();
    }

    private void restart() throws Exception {
        if (chosen.is(ENDING, "power-cut")) {
            // The ending commits the journal, which would hide a missing sync of a directory.
            if (scenario.random.nextBoolean()) {
                Ending.POWER_CUT.apply(this);
            }
            scenario.drive.cutPower();
            scenario.storage.restart();
        } else {
            // The model takes what has survived the kill as durable.
            scenario.storage.sync();
        }
        // A server in this JVM costs much less. It gets the records that have survived on the drive.
        copyOverlayLists(state, HOST_STATE);
        Path records = state.resolve("switches");
        if (Files.exists(records)) {
            Host.run(
                    "cp",
                    "-rT",
                    records.toString(),
                    Files.createDirectories(SwitchStore.HOST.directory()).toString());
        }
        server.restart();
        resume();
    }

    /// Copies the lists of overlays that concern this case to another state directory.
    private void copyOverlayLists(Path from, Path to) throws IOException {
        if (Files.isDirectory(from.resolve("overlays"))) {
            Path target = Files.createDirectories(to.resolve("overlays"));
            try (DirectoryStream<Path> lists = Files.newDirectoryStream(from.resolve("overlays"), "*.json")) {
                for (Path list : lists) {
                    if (Files.readString(list).contains(scenario.directory + "/")) {
                        Files.copy(list, target.resolve(list.getFileName()), StandardCopyOption.REPLACE_EXISTING);
                    }
                }
            }
        }
    }

    private void assertResult(int chainLength) throws Exception {
        JsonNode chain = disk().path("chain");
        JsonNode file = image.node().path("file");
        String expected = file.path("filename").asString(file.at("/server/path").asString());
        assertEquals(expected, chain.at("/0/filename").asString().replaceFirst(".*socket=", ""), chain::toString);
        assertEquals(chainLength, chain.size(), chain::toString);
    }

    private int chainLength() throws Exception {
        return disk().path("chain").size();
    }

    private JsonNode disk() throws Exception {
        return server.query("query-disks").path(0);
    }

    private static void requireSuccess(Host.Outcome outcome) throws IOException {
        if (outcome.status() != 0) {
            throw new IOException(outcome.output().strip());
        }
    }

    private static <T> FutureTask<T> begin(Callable<T> work) {
        FutureTask<T> task = new FutureTask<>(work);
        Thread _ = Thread.ofPlatform().daemon().start(task);
        return task;
    }
}
