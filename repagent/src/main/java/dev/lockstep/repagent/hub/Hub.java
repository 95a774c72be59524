package dev.lockstep.repagent.hub;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.colo.Closing;
import dev.lockstep.colo.Release;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.Exports.Found;
import dev.lockstep.nbd.server.ConnectionInfo;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.Message.Refused;
import dev.lockstep.repagent.Protocol;
import java.io.File;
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
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A hub that runs: keeps the disks of machines whose agents connect, and serves their moments.
public final class Hub implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(Hub.class);
    private static final Duration TIDYING = Duration.ofSeconds(10);

    /// So much of the file system is kept free of old moments, for what guests write next.
    private static final int RESERVED_PART = 50;

    private final HubOptions options;
    private final Closing opened = new Closing();
    private final Map<String, ProtectedMachine> machines = new ConcurrentSkipListMap<>();

    /// Why machines could not be opened.
    private final Map<String, String> failed = new ConcurrentSkipListMap<>();

    private final NbdServer exports;
    private final CountDownLatch ending = new CountDownLatch(1);
    private Address agentAddress;
    private final QmpServer monitor = new QmpServer(Release.qmpVersion(), InstantSource.system());

    /// Guards: adding machines.
    private final ReentrantLock adding = new ReentrantLock();

    private Hub(HubOptions options) {
        this.options = options;
        this.agentAddress = options.agents();
        this.exports = NbdServer.start(new Moments(), options.tls().serverOptions(options.exports()));
    }

    /// Opens what is in the folder and listens.
    public static Hub start(HubOptions options) throws IOException {
        Hub hub = new Hub(options);
        boolean done = false;
        try {
            hub.open();
            done = true;
            return hub;
        } finally {
            if (!done) {
                hub.close();
            }
        }
    }

    private void open() throws IOException {
        HostFolder _ = HostFolder.open(options.folder());
        lock();
        opened.add(() -> machines.values().forEach(this::close));
        try (Stream<Path> folders = Files.list(options.folder())) {
            for (Path folder : folders.filter(MachineRecord::isIn).toList()) {
                String name = String.valueOf(folder.getFileName());
                try {
                    ProtectedMachine _ = machine(name);
                } catch (IOException | RuntimeException | InternalError e) {
                    LOG.warn("{} cannot be opened: {}", name, e.getMessage());
                    failed.put(name, String.valueOf(e.getMessage()));
                }
            }
        }
        opened.add(exports);
        Address _ = exports.listen(options.exports());
        AgentDoor agents = opened.add(new AgentDoor(this, options));
        agentAddress = agents.address();
        monitor.announce(MachineEvents.STATE_CHANGED);
        monitor.announce(MachineEvents.DAMAGE_FOUND);
        new HubCommands(this).commands().forEach(command -> command.register(monitor));
        Address _ = opened.add(monitor).listen(options.monitor(), options.tls().server(options.monitor()));
        Thread.ofVirtual().name("tidy").start(this::tidy);
        Thread.ofVirtual().name("hub-state").start(this::reportChanges);
    }

    private void lock() throws IOException {
        FileChannel channel = opened.add(FileChannel.open(
                options.folder().resolve("lock"), StandardOpenOption.CREATE, StandardOpenOption.WRITE));
        FileLock lock;
        try {
            lock = channel.tryLock();
        } catch (OverlappingFileLockException _) {
            lock = null;
        }
        if (lock == null) {
            throw new IOException("another hub uses %s: give this one another --dir".formatted(options.folder()));
        }
    }

    private void close(ProtectedMachine machine) {
        try {
            machine.close();
        } catch (IOException e) {
            LOG.warn("closing {}: {}", machine.name(), e.getMessage());
        }
    }

    /// A machine, which is made if nobody knows it yet.
    ///
    /// @throws IOException if that is no name for one, or its files are damaged
    ProtectedMachine machine(String name) throws IOException {
        if (!Protocol.NAME.matcher(name).matches()) {
            throw new IOException(("'%s' is no name for a machine: use 1 to 64 of letters, digits, '.', '_' and"
                            + " '-', and begin with one of the first two")
                    .formatted(name));
        }
        adding.lock();
        try {
            ProtectedMachine known = machines.get(name);
            if (known != null) {
                return known;
            }
            ProtectedMachine fresh = ProtectedMachine.open(
                    name,
                    HostFolder.open(options.folder().resolve(name)),
                    new Clients(),
                    monitor::event,
                    failed.containsKey(name));
            machines.put(name, fresh);
            failed.remove(name);
            return fresh;
        } catch (IOException e) {
            // A journal needs room to be completed; a full tmpfs cannot even map its holes.
            if (options.folder().toFile().getUsableSpace() == 0) {
                throw new IOException(
                        "there is no room in %s to open %s: make room on the hub's disk"
                                .formatted(options.folder(), name),
                        e);
            }
            throw e;
        } finally {
            adding.unlock();
        }
    }

    /// A machine that is known.
    ProtectedMachine known(String name) throws IOException {
        ProtectedMachine machine = machines.get(name);
        String failure = failed.get(name);
        if (machine == null && failure != null) {
            throw new IOException(failure);
        }
        if (machine == null) {
            throw new IOException(
                    machines.isEmpty()
                            ? "this hub knows no machine yet"
                            : "there is no machine '%s' here, only %s"
                                    .formatted(name, String.join(", ", machines.keySet())));
        }
        return machine;
    }

    Collection<ProtectedMachine> machines() {
        return machines.values();
    }

    /// Why machines could not be opened when the hub began, by their names.
    Map<String, String> failed() {
        return failed;
    }

    /// Where agents connect, with the port that was taken.
    public Address agentAddress() {
        return agentAddress;
    }

    /// Where agents, NBD clients and the commands connect.
    public HubOptions options() {
        return options;
    }

    /// Where NBD clients connect, with the port that was taken.
    public Address exportAddress() {
        return exports.addresses().getFirst();
    }

    /// Runs a command of its monitor.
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

    /// Reports the changes that no command or message announces, such as a silent agent or damage that a
    /// read has found.
    private void reportChanges() {
        try {
            while (!ending.await(1, TimeUnit.SECONDS)) {
                machines.values().forEach(ProtectedMachine::reportChanges);
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private void tidy() {
        Thinning thinning = new Thinning(options.keep());
        try {
            while (!ending.await(TIDYING.toSeconds(), TimeUnit.SECONDS)) {
                Set<String> used = usedExports();
                for (ProtectedMachine machine : machines.values()) {
                    tidy(machine, used, thinning);
                }
                makeRoom();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private static void tidy(ProtectedMachine machine, Set<String> used, Thinning thinning) {
        try {
            machine.tidy(used, thinning);
        } catch (IOException | RuntimeException | InternalError e) {
            // The JVM has an InternalError for a mapped file that cannot be read.
            LOG.warn("{}: old moments stay: {}", machine.name(), e.getMessage());
        }
    }

    private long bytesBeyondSpace() {
        return machines.values().stream()
                        .mapToLong(each -> each.journal().bytes())
                        .sum()
                - options.spaceBytes();
    }

    /// The oldest moments go first, whose ever they are. The file system is asked once: some have
    /// the room of a deleted file only seconds later.
    private void makeRoom() {
        File disk = options.folder().toFile();
        long lackingOnDisk = disk.getTotalSpace() / RESERVED_PART - disk.getUsableSpace();
        long lacking = Math.max(bytesBeyondSpace(), lackingOnDisk);
        List<ProtectedMachine> all = new ArrayList<>(machines.values());
        while (!all.isEmpty() && lacking > 0) {
            ProtectedMachine oldest = Collections.min(
                    all, Comparator.comparing(machine -> machine.journal().oldest()));
            try {
                long freed = oldest.journal().dropOldest();
                lacking -= freed;
                if (freed == 0) {
                    all.remove(oldest);
                } else if (lackingOnDisk > 0) {
                    oldest.spared();
                }
            } catch (IOException e) {
                LOG.warn("{}: old moments stay: {}", oldest.name(), e.getMessage());
                all.remove(oldest);
            }
        }
    }

    @Override
    public void close() throws IOException {
        ending.countDown();
        machines.values().forEach(ProtectedMachine::prepareToClose);
        opened.close();
    }

    private final class Clients implements ProtectedMachine.Clients {
        @Override
        public void leave(Export export) throws InterruptedException {
            exports.closeConnections(export);
        }

        @Override
        public boolean use(Export export) {
            return usedExports().contains(export.name());
        }
    }

    private Set<String> usedExports() {
        return exports.connections().stream().map(ConnectionInfo::export).collect(Collectors.toSet());
    }

    /// `MACHINE/VOLUME` and `MACHINE/VOLUME@MOMENT`.
    private final class Moments implements Exports {
        @Override
        public Answer resolve(String name) {
            int slash = name.indexOf('/');
            if (slash < 0) {
                return new Refused("'%s' is not MACHINE/VOLUME[@MOMENT]".formatted(name));
            }
            int at = name.indexOf('@', slash);
            String volume = name.substring(slash + 1, at < 0 ? name.length() : at);
            try {
                return new Found(
                        known(name.substring(0, slash)).export(volume, at < 0 ? null : name.substring(at + 1)));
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
            machines.values().forEach(machine -> all.addAll(machine.exports()));
            return all;
        }
    }
}
