package dev.lockstep.repagent.site;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.repagent.agent.AgentOptions;
import dev.lockstep.repagent.agent.AgentStatus;
import dev.lockstep.runtime.Task.Action;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// A host with the disks of one machine, on which a real agent can run.
public final class SourceHost {
    public final String machine;
    public final HostClock clock;
    public final SlowLink link;
    public final SimulatedDrive drive = new SimulatedDrive("the source's drive");

    /// The disks that the next start protects, by volume name.
    public final NavigableMap<String, SimulatedFile> disks = new TreeMap<>();

    /// Whether a guest is connected to the disks, which makes a failback wait.
    public volatile boolean hasGuest;

    /// The IDs of the processes that are connected to the disks.
    public volatile Set<Integer> clients = Set.of();

    private final Path root;
    private final Map<String, BlockDevice> guests = new TreeMap<>();
    private @Nullable Agent agent;
    private int runs;

    SourceHost(String machine, Path root, HostClock clock, SlowLink link) {
        this.machine = machine;
        this.root = root;
        this.clock = clock;
        this.link = link;
    }

    /// Returns the directory of the agent's files. It changes when the agent ends, because the threads of a killed
    /// agent can still write to the old one.
    public Path stateDirectory() {
        return root.resolve("state" + runs);
    }

    /// Adds a blank disk, or replaces a disk and the agent's files for it. The next start protects it.
    public SimulatedFile blankDisk(String volume, long bytes) throws IOException {
        for (Path file : DirectoryCopy.files(stateDirectory())) {
            if (file.getFileName().toString().startsWith(volume + ".")) {
                Files.delete(file);
            }
        }
        disks.put(volume, drive.sparseFile(bytes));
        return disks.get(volume);
    }

    /// Starts the agent, without waiting for its connection.
    public void start() throws IOException {
        start(false);
    }

    /// Starts an agent that finds other modification times on its disks.
    public void startWithChangedFiles() throws IOException {
        start(true);
    }

    private void start(boolean isChanged) throws IOException {
        Files.createDirectories(stateDirectory());
        Address hub = link.listen(root.resolve("link" + runs));
        agent = Agent.of(AgentOptions.of(machine, hub, null, null, false), clock);
        for (String volume : disks.keySet()) {
            protect(volume, isChanged);
        }
        agent.watchGuests(_ -> hasGuest);
        agent.watchProcesses(_ -> clients);
        run(agent::begin);
    }

    /// Adds one of [#disks] to the running agent.
    public void protect(String volume) throws IOException {
        protect(volume, false);
    }

    private void protect(String volume, boolean isChanged) throws IOException {
        Path log = stateDirectory().resolve(volume + ".repagent");
        run(() -> guests.put(
                volume, agent().protect(volume, new Gate(disks.get(volume).open()), log, isChanged)));
    }

    /// Removes a disk from the host, and from the agent if that runs.
    public void remove(String volume) throws IOException {
        disks.remove(volume);
        if (isRunning()) {
            run(guests.remove(volume)::close);
        }
    }

    /// Whether the agent has stored that a process uses a disk.
    public boolean recordsGuest(String volume, Process guest) throws IOException {
        Path file = stateDirectory().resolve(volume + ".repagent.guests");
        return Files.exists(file) && Files.readString(file).contains(guest.pid() + " ");
    }

    public boolean isRunning() {
        return agent != null;
    }

    public Agent agent() {
        return Objects.requireNonNull(agent, "the agent is not running");
    }

    public AgentStatus status() throws IOException {
        return SiteRuntime.on(clock, null, agent()::progress);
    }

    /// Returns the protected disk that a guest uses.
    public BlockDevice guest(String volume) {
        return guests.get(volume);
    }

    /// Writes durably, as a guest.
    public void write(String volume, long offset, byte[] data) throws IOException {
        run(() -> guest(volume).write(offset, ByteBuffer.wrap(data), WriteFlag.DURABLE));
    }

    /// Returns what a disk holds, without the agent.
    public byte[] contents(String volume) {
        return disks.get(volume).peek(0, (int) disks.get(volume).size());
    }

    /// Stops the agent as SIGTERM does.
    public void stop() throws IOException {
        try {
            closeDisks();
        } finally {
            kill();
        }
    }

    /// Ends the agent as SIGKILL does. For a power cut, call [SimulatedDrive#cutPower] afterwards.
    public void kill() throws IOException {
        link.stopListening();
        drive.reset();
        DirectoryCopy files = DirectoryCopy.of(stateDirectory());
        runs++;
        files.restoreTo(stateDirectory());
        run(agent()::close);
        agent = null;
        try {
            closeDisks();
        } catch (IOException _) {
            // The disks reject a killed agent's flush.
        }
    }

    private void closeDisks() throws IOException {
        Closer all = new Closer();
        guests.values().forEach(all::add);
        guests.clear();
        run(all::close);
    }

    /// Runs an action with this host's clocks.
    public void run(Action action) throws IOException {
        boolean _ = SiteRuntime.on(clock, null, () -> {
            action.run();
            return true;
        });
    }
}
