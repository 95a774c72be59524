package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.qmp.Json;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.repagent.agent.AgentStatus.State;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.lang.reflect.Field;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A clone that holds the current token. Its files are either copies, which its agent notices, or identical to the
/// source's, as in a snapshot of the whole host.
@Slow
class CloneTest {
    private static final int BYTES = 256 << 10;
    private static final Duration POSITION_STORED = Duration.ofSeconds(25);
    private static final Pattern ACCEPT = Pattern.compile("lockstep hub accept vm1 (\\w+)");

    private final HubSite site;
    private final SourceHost source;
    private final SourceHost clone;
    private int fill;

    CloneTest(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        site.spaceBytes = 4 * BYTES;
        site.startHub();
        source = site.addSource("vm1", BYTES, "V1");
        clone = site.addSource("vm1", BYTES, "V1");
        source.start();
        rewriteAndMark(source, "first");
        rewriteAndMark(source, "second");
        site.pass(POSITION_STORED);
        DirectoryCopy.of(source.stateDirectory()).restoreTo(clone.stateDirectory());
        clone.disks.get("V1").open().write(0, ByteBuffer.wrap(source.contents("V1")), WriteFlag.DURABLE);
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private void rewriteAndMark(SourceHost host, String name) throws IOException {
        byte[] data = new byte[BYTES];
        Arrays.fill(data, (byte) ++fill);
        host.write("V1", 0, data);
        site.mark("vm1", name);
        assertArrayEquals(data, site.read("vm1/V1@" + name));
    }

    private void startClone(boolean isCopied) throws IOException {
        if (isCopied) {
            clone.startWithChangedFiles();
        } else {
            clone.start();
        }
    }

    /// Waits until both sides report that an agent needs consent, and returns its ID.
    private String awaitWaiting(SourceHost host) throws IOException {
        boolean _ =
                site.within(Duration.ofMinutes(1), () -> host.status().problem().contains("OLDER_TOKEN"));
        Matcher command = ACCEPT.matcher(host.status().problem());
        assertTrue(command.find(), host.status().toString());
        assertTrue(site.status("vm1").path("advice").asString().contains(command.group()));
        assertEquals(1, site.status("vm1").path("agentsAwaitingConsent").asInt());
        return command.group(1);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_clone_that_has_met_an_idle_source_does_not_take_over_during_its_outage(boolean isCopied) throws IOException {
        // A pause of this JVM must not look like three seconds of silence.
        site.setSpeed(4);
        startClone(isCopied);
        boolean _ = site.within(
                Duration.ofMinutes(1), () -> clone.status().problem().contains("OLDER_TOKEN"));
        site.setSpeed(50);

        source.link.setRate(0);
        site.pass(Duration.ofSeconds(20));
        assertEquals(State.AWAY, clone.status().state(), "while the source's link hangs");
        source.kill();
        site.killHub(true);
        site.startHub();
        site.pass(Duration.ofSeconds(20));
        String _ = awaitWaiting(clone);

        source.link.heal();
        source.start();
        rewriteAndMark(source, "third");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_source_that_returns_after_its_clone_waits_for_consent_and_loses_no_point(boolean isCopied)
            throws IOException {
        source.stop();
        byte[] second = source.contents("V1");
        startClone(isCopied);
        rewriteAndMark(clone, "clone");
        source.start();
        String id = awaitWaiting(source);

        for (int round = 0; round < 6; round++) {
            rewriteAndMark(clone, "clone" + round);
        }
        site.pass(POSITION_STORED);
        assertEquals(List.of("first", "second"), site.names("vm1").subList(0, 2));
        assertArrayEquals(second, site.read("vm1/V1@second"));
        assertArrayEquals(second, source.contents("V1"));

        clone.stop();
        site.execute("hub-accept", "vm1", "agent", id);
        site.await(() -> source.status().state() == State.PROTECTED);
        site.mark("vm1", "back");
        assertArrayEquals(second, site.read("vm1/V1@back"));
        clone.start();
        String _ = awaitWaiting(clone);
    }

    /// A snapshot with the host's memory also has the ID of the source's agent.
    @Test
    void a_source_that_a_running_snapshot_has_displaced_waits_for_consent() throws Exception {
        clone.link.cut();
        clone.start();
        Field id = Agent.class.getDeclaredField("id");
        id.setAccessible(true);
        id.set(clone.agent(), id.get(source.agent()));
        site.setSpeed(4);
        clone.link.heal();
        site.await(() -> source.status().problem().matches(".*(OLDER_TOKEN|another agent).*"));
        assertEquals(1, site.status("vm1").path("agentsAwaitingConsent").asInt());
    }

    @Test
    void a_clone_of_a_release_without_tokens_costs_the_source_no_read() throws IOException {
        site.setSpeed(4);
        UUID generation =
                UUID.fromString(Json.parse(Files.readString(site.directory().resolve("vm1/machine.json")))
                        .path("generation")
                        .asString());
        int points = site.execute("hub-points", "vm1").size();
        var hub = UnixDomainSocketAddress.of(site.directory().resolveSibling("agents"));
        try (MessageChannel channel = new MessageChannel(SocketChannel.open(hub))) {
            channel.write(new Message.Hello(Protocol.VERSION, generation, 0, "vm1", 0));
            channel.flush();
            assertInstanceOf(Message.Refused.class, channel.read());
        }
        site.pass(Duration.ofSeconds(4));
        assertEquals(points, site.execute("hub-points", "vm1").size(), "a read creates a recovery point");
    }
}
