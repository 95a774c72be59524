package dev.lockstep.repagent.hub;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.Exports.Found;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.server.ConnectionInfo;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Message.Refused;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.ExportClients;
import dev.lockstep.repagent.hub.storage.HistoryKeeper;
import dev.lockstep.repagent.hub.storage.MachineRecord;
import dev.lockstep.repagent.hub.storage.RetentionPolicy;
import dev.lockstep.runtime.Time;
import java.io.Flushable;
import java.io.IOException;
import java.nio.channels.FileChannel;
import java.nio.channels.FileLock;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A running hub. It stores the replicas and journals of the machines whose agents connect, and serves their
/// recovery points over NBD. Thread-safe.
public final class Hub implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(Hub.class);

    private final HistoryKeeper history;
    private final HubOptions options;
    private final Closer opened = new Closer();
    private final Map<String, ProtectedMachine> machines = new ConcurrentSkipListMap<>();

    /// The errors of the machines that could not be opened, by name.
    private final Map<String, String> failed = new ConcurrentSkipListMap<>();

    private final NbdServer exports;
    private final CountDownLatch ending = new CountDownLatch(1);
    private Address agentAddress;
    private final QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());

    /// Serialises the opening of machines.
    private final ReentrantLock adding = new ReentrantLock();

    private Hub(HubOptions options) {
        this.options = options;
        this.history = new HistoryKeeper(
                new RetentionPolicy(options.keep(), options.spaceBytes()), new LocalDirectory(options.directory()));
        this.agentAddress = options.agents();
        this.exports = NbdServer.start(new PointExports(), options.tls().serverOptions(options.exports()));
    }

    /// The TCP listeners that admit only the hub's user and root, because the operator has given them no address.
    public record OwnUserOnly(boolean agents, boolean exports) {}

    /// Opens the machines in the directory and starts to listen.
    public static Hub start(HubOptions options, OwnUserOnly ownUserOnly) throws IOException {
        Hub hub = new Hub(options);
        boolean done = false;
        try {
            hub.open(ownUserOnly);
            done = true;
            return hub;
        } finally {
            if (!done) {
                hub.close();
            }
        }
    }

    private void open(OwnUserOnly ownUserOnly) throws IOException {
        LocalDirectory _ = LocalDirectory.open(options.directory());
        lock();
        opened.add(this::closeMachines);
        try (Stream<Path> directories = Files.list(options.directory())) {
            for (Path directory : directories.filter(MachineRecord::isIn).toList()) {
                String name = String.valueOf(directory.getFileName());
                try {
                    ProtectedMachine _ = machine(name);
                } catch (IOException | RuntimeException e) {
                    LOG.warn("{} cannot be opened: {}", name, e.getMessage());
                    failed.put(name, String.valueOf(e.getMessage()));
                }
            }
        }
        opened.add(exports);
        opened.add(exports::finishConnections);
        Address _ = exports.listen(options.exports(), IpFamilies.BOTH, !ownUserOnly.exports());
        AgentListener agents = opened.add(new AgentListener(this, options, ownUserOnly.agents()));
        agentAddress = agents.address();
        monitor.announce(MachineEvents.STATE_CHANGED);
        monitor.announce(MachineEvents.DAMAGE_FOUND);
        monitor.announce(HubCommands.FAILOVER_PROGRESS);
        new HubCommands(this).commands().forEach(command -> command.register(monitor));
        Address _ = opened.add(monitor).listen(options.monitor(), options.tls().server(options.monitor()));
        repeat("hub-maintenance", HistoryKeeper.INTERVAL, this::maintain);
        // No command or message announces a silent agent, or damage that a read has found.
        repeat("hub-state", Duration.ofSeconds(1), () -> machines.values().forEach(ProtectedMachine::reportChanges));
    }

    private void lock() throws IOException {
        FileChannel channel = opened.add(FileChannel.open(
                SideFiles.createIfMissing(options.directory().resolve("lock"), null), StandardOpenOption.WRITE));
        FileLock lock;
        try {
            lock = channel.tryLock();
        } catch (OverlappingFileLockException _) {
            lock = null;
        }
        if (lock == null) {
            throw new IOException("%s is in use by another hub. Pass a different --dir".formatted(options.directory()));
        }
    }

    /// Closes the machines, including one that an agent's connection is opening. The caller limits the wait.
    private void closeMachines() throws IOException {
        adding.lock();
        try {
            new Shutdown(machines, Thread.ofVirtual().factory()).await(Shutdown.TIMEOUT, Map::of, () -> true);
        } finally {
            adding.unlock();
        }
    }

    /// Lists the disks of the machines that run on the hub.
    private Map<String, Flushable> recoveredDisks() {
        Map<String, Flushable> disks = new HashMap<>();
        machines.forEach((name, machine) -> disks.put(name, machine::flushRecovered));
        return disks;
    }

    /// Returns a machine, creating it if it is new.
    ///
    /// @throws IOException if the name is invalid or the machine's files cannot be opened
    ProtectedMachine machine(String name) throws IOException {
        if (!Protocol.NAME.matcher(name).matches()) {
            throw new IOException(
                    ("invalid machine name '%s': use 1 to 64 letters, digits, '.', '_' and '-', starting with a "
                                    + "letter or digit")
                            .formatted(name));
        }
        adding.lock();
        try {
            ProtectedMachine known = machines.get(name);
            if (known != null) {
                return known;
            }
            if (ending.getCount() == 0) {
                throw new IOException("the hub is stopping");
            }
            ProtectedMachine fresh = ProtectedMachine.open(
                    name,
                    LocalDirectory.open(options.directory().resolve(name)),
                    options.maxLag(),
                    new Clients(),
                    history,
                    monitor::event,
                    failed.containsKey(name));
            machines.put(name, fresh);
            failed.remove(name);
            return fresh;
        } catch (IOException e) {
            // Sealing a journal needs free space.
            if (new LocalDirectory(options.directory()).usableBytes() == 0) {
                throw new IOException(
                        "there is no free space in %s to open %s. Free some space on the hub's disk"
                                .formatted(options.directory(), name),
                        e);
            }
            throw e;
        } finally {
            adding.unlock();
        }
    }

    /// Returns an existing machine.
    ProtectedMachine known(String name) throws IOException {
        ProtectedMachine machine = machines.get(name);
        String failure = failed.get(name);
        if (machine == null && failure != null) {
            throw new IOException(failure);
        }
        if (machine == null) {
            throw new IOException(
                    machines.isEmpty()
                            ? "the hub has no machines yet"
                            : "the hub has no machine '%s'. Its machines are: %s"
                                    .formatted(name, String.join(", ", machines.keySet())));
        }
        return machine;
    }

    Collection<ProtectedMachine> machines() {
        return machines.values();
    }

    /// Returns the errors of the machines that could not be opened at start-up, by name.
    Map<String, String> failed() {
        return failed;
    }

    /// Returns the address for agents, with the actual port.
    public Address agentAddress() {
        return agentAddress;
    }

    /// Returns the configuration.
    public HubOptions options() {
        return options;
    }

    /// Returns the address for NBD clients, with the actual port.
    public Address exportAddress() {
        return exports.addresses().getFirst();
    }

    /// Runs a QMP command in this process.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    /// Returns the hub's QMP monitor, for example to list its commands. The hub closes it.
    public QmpServer monitor() {
        return monitor;
    }

    /// Waits for the `quit` command.
    public void awaitQuit() throws InterruptedException {
        ending.await();
    }

    void quit() {
        ending.countDown();
    }

    /// Starts a thread that repeats a task until the hub ends.
    private void repeat(String name, Duration interval, Runnable task) {
        Thread.ofVirtual().name(name).start(() -> {
            try {
                while (!Time.await(ending, interval)) {
                    task.run();
                }
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
        });
    }

    private void maintain() {
        Set<String> used = usedExports();
        for (ProtectedMachine machine : machines.values()) {
            try {
                machine.maintain(used);
            } catch (RuntimeException e) {
                LOG.warn("{}: cannot remove old recovery points: {}", machine.name(), e.getMessage());
            }
        }
        history.meetLimit();
    }

    @Override
    public void close() throws IOException {
        ending.countDown();
        Shutdown.run("the hub", this::recoveredDisks, () -> {
            machines.values().forEach(ProtectedMachine::prepareToClose);
            opened.close();
        });
    }

    private final class Clients implements ExportClients {
        @Override
        public void disconnect(Export export) throws InterruptedException {
            exports.closeConnections(export);
        }

        @Override
        public boolean hasClients(Export export) {
            return usedExports().contains(export.name());
        }
    }

    private Set<String> usedExports() {
        return exports.connections().stream().map(ConnectionInfo::export).collect(Collectors.toSet());
    }

    /// Resolves the export names `MACHINE/VOLUME` and `MACHINE/VOLUME@POINT`.
    private final class PointExports implements Exports {
        @Override
        public Answer resolve(String name) {
            int slash = name.indexOf('/');
            if (slash < 0) {
                return new Refused(
                        "invalid export name '%s': use MACHINE/VOLUME or MACHINE/VOLUME@POINT".formatted(name));
            }
            int at = name.indexOf('@', slash);
            String volume = name.substring(slash + 1, at < 0 ? name.length() : at);
            try {
                return new Found(
                        known(name.substring(0, slash)).exports().find(volume, at < 0 ? null : name.substring(at + 1)));
            } catch (IOException e) {
                return new Refused(String.valueOf(e.getMessage()));
            }
        }

        @Override
        public void disconnected(Export export, boolean orderly) {
            ProtectedMachine machine = orderly
                    ? null
                    : machines.get(export.name().substring(0, export.name().indexOf('/')));
            if (machine != null) {
                machine.views().connectionCut(export);
            }
        }

        @Override
        public List<Export> list() {
            List<Export> all = new ArrayList<>();
            machines.values().forEach(machine -> all.addAll(machine.exports().list()));
            return all;
        }
    }
}
