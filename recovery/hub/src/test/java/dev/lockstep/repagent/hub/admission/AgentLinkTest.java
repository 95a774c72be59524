package dev.lockstep.repagent.hub.admission;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.RecordedDirectory;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Wire;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.Replica;
import dev.lockstep.repagent.hub.storage.ReplicaHistory;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class AgentLinkTest {
    private static final int BYTES = 1 << 20;

    @TempDir
    private Path empty;

    private PointCatalog catalog() throws IOException {
        try (MachineDisks disks = MachineDisks.open(new LocalDirectory(empty), _ -> {})) {
            return disks.points();
        }
    }

    /// Otherwise the machine would stay in `synchronising` with no error shown.
    @Test
    void a_replica_whose_drive_has_gone_ends_the_connection_with_the_reason() throws Exception {
        Wire agent = new Wire();
        try (MessageChannel sent = new MessageChannel(agent)) {
            sent.write(new Message.StaleRes(List.of(new Message.Range(0, 0, 128, true))));
            sent.write(new Message.AgentShutdown());
            sent.flush();
        }
        RecordedDirectory directory = new RecordedDirectory(List.of(new byte[BYTES], new byte[0]), file -> file);
        Gate image = new Gate(directory.open("image-0"));
        Gate broken = new Gate(new FaultDevice(image, Fault.error(Kind.GONE)));
        AgentLink link = new AgentLink(
                "vm1",
                new ReplicationProgress("vm1", Duration.ofSeconds(10), () -> {}),
                new MessageChannel(agent.readBack()),
                new Replica(
                        Journal.open(directory),
                        List.of(ReplicaHistory.image(broken, directory.open("image-1"))),
                        _ -> {}),
                catalog(),
                List.of(new Volume("V1", BYTES)),
                Set.of(0));
        assertEquals(Kind.GONE, assertThrows(BlockException.class, link::run).kind());
    }

    @Test
    void a_mark_does_not_wait_for_an_agent_that_has_gone() throws Exception {
        Wire agent = new Wire();
        try (MessageChannel sent = new MessageChannel(agent)) {
            sent.write(new Message.AgentShutdown());
            sent.flush();
        }
        RecordedDirectory directory = new RecordedDirectory(List.of(new byte[BYTES], new byte[0]), file -> file);
        ReplicationProgress progress = new ReplicationProgress("vm1", Duration.ofSeconds(10), () -> {});
        AgentLink link = new AgentLink(
                "vm1",
                progress,
                new MessageChannel(agent.readBack()),
                new Replica(
                        Journal.open(directory),
                        List.of(ReplicaHistory.image(directory.open("image-0"), directory.open("image-1"))),
                        _ -> {}),
                catalog(),
                List.of(new Volume("V1", BYTES)),
                Set.of(0));
        link.run();
        IOException e = assertThrows(IOException.class, () -> progress.await("m", false, link, Duration.ofMinutes(1)));
        assertEquals(
                "the agent disconnected before it replied. Try again when the machine is protected", e.getMessage());
    }
}
