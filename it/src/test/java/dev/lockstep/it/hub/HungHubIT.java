package dev.lockstep.it.hub;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.storage.HangingFileSystem.Kind;
import dev.lockstep.it.storage.HungFilesFixture;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/// Tests the agent and the hub on a file system that hangs.
@NeedsRoot
@Timeout(150)
class HungHubIT extends HungFilesFixture {
    @Test
    void an_agent_serves_and_replicates_its_other_volume() throws Exception {
        mount(Kind.SILENT);
        int port = Ports.free();
        protect(files.root, directory, port);
        Writes late = hangUnderWrites(uri("vm1", "V1"));

        checkServes(uri("vm1", "V2"));
        eventually(() ->
                assertEquals(-1, Files.mismatch(directory.resolve("b"), directory.resolve("replicas/vm1/V2.raw"))));
        awaitHealth(port, "V1: no response within 5 seconds");
        files.thaw();
        late.verify();
        eventually(() ->
                assertEquals(-1, Files.mismatch(files.root.resolve("a"), directory.resolve("replicas/vm1/V1.raw"))));
    }

    @Test
    void a_guest_continues_while_its_hub_hangs_and_both_ends_are_behind() throws Exception {
        mount(Kind.SILENT);
        protect(directory, files.root, Ports.free());
        hangUnderWrites(uri("vm1", "V1")).verify();
        eventually(() ->
                assertEquals(List.of("behind"), query("hub.mon", "hub-status").findValuesAsString("state")));
        awaitAgent("behind");
        files.thaw();
        awaitAgent("protected");
        assertEquals(-1, Files.mismatch(directory.resolve("a"), files.root.resolve("replicas/vm1/V1.raw")));
    }

    /// Starts a hub in the directory `hub`, and an agent whose volume V1 is in `source`.
    private void protect(Path source, Path hub, int port) throws IOException {
        opened.add(Lockstep.start(
                "hub",
                "serve",
                "--dir=" + hub.resolve("replicas"),
                "--listen=" + socket("hub"),
                "--export=" + socket("past"),
                "--monitor=" + socket("hub.mon")));
        opened.add(Lockstep.start(
                "agent",
                "--name=vm1",
                "--hub=" + socket("hub"),
                "--disk=V1:raw=" + image(source, "a"),
                "--disk=V2:raw=" + image(directory, "b"),
                "--export=" + socket("vm1.sock"),
                "--monitor=" + socket("qmp.sock"),
                "--metrics=" + port));
        awaitAgent("protected");
    }

    private void awaitAgent(String state) {
        eventually(() -> assertEquals(
                state, query("qmp.sock", "query-agent").get("state").asString()));
    }
}
