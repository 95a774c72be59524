package dev.lockstep.repagent.hub;

import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The agents for which the hub does not list its journal before `WELCOME`.
@Slow
class RecentChangesTest {
    private static final int BYTES = 1 << 20;

    private final HubSite site;
    private final Address hub;
    private UUID generation = FakeAgent.NO_ID;
    private long sequence;

    RecentChangesTest(@TempDir(factory = MemoryTempDir.class) Path directory) {
        site = new HubSite(directory);
        hub = new Address.Unix(directory.resolve("agents"));
    }

    @BeforeEach
    void replicateWithoutToken() throws IOException {
        site.setSpeed(3);
        site.startHub();
        try (FakeAgent agent = FakeAgent.connect(hub, "vm1", FakeAgent.NO_ID, false, new byte[BYTES])) {
            generation = agent.generation();
            site.await(agent::isInSync);
            site.mark("vm1", "first");
            sequence = agent.sequence();
        }
        site.stopHub();
        site.startHub();
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    @Test
    void an_upgrade_from_a_release_without_tokens_costs_no_comparison() throws IOException {
        assertInstanceOf(Message.Welcome.class, replyTo(Position.NONE));
    }

    @Test
    void an_accepted_older_copy_gets_no_list_because_it_is_compared_in_full() throws IOException {
        Message.Welcome first = (Message.Welcome) replyTo(new Position(0, 0, sequence));
        Position older = new Position(first.history(), first.token(), 0);
        assertInstanceOf(Message.Refused.class, replyTo(older));
        site.execute("hub-accept", "vm1", "agent", "00000007");
        assertInstanceOf(Message.Welcome.class, replyTo(older));
    }

    /// Returns the hub's reply to an untouched disk. After `WELCOME`, it completes the handshake.
    private Message replyTo(Position position) throws IOException {
        try (MessageChannel channel = new MessageChannel(Dialer.DEFAULT.connect(hub, Duration.ofMinutes(1)))) {
            channel.write(new Message.Hello(Protocol.VERSION, generation, 0, "vm1", 7));
            channel.write(new Message.HistoryRes("V0", generation, position, FileState.UNTOUCHED));
            channel.write(new Message.ReportVmVolumes(List.of(new Message.Volume("V0", BYTES / 512))));
            channel.flush();
            assertInstanceOf(Message.HistoryReq.class, channel.read());
            Message reply = channel.read();
            if (reply instanceof Message.Welcome) {
                assertInstanceOf(Message.StartProtect.class, channel.read());
            }
            return reply;
        }
    }
}
