package dev.lockstep.control.ondemand;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.ExportedSite;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.qmp.Caller;
import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Opens each disk of a [DiskSource] for its first connection, and flushes and closes it after its last. Thread-safe.
///
/// A disk is opened and closed on a thread of its own, so one that hangs holds one thread and delays only its clients.
public final class OnDemandExports implements Exports, Closeable {
    /// How long a stopping server waits for the disks that are still opening. They have no writes to lose.
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(5);

    /// How long [#hold] waits for all of its disks, each of which may derive a key for seconds.
    private static final Duration HOLD_TIMEOUT = Duration.ofMinutes(5);

    private final DiskSource source;
    private final Graph graph;
    private final @Nullable Daemon daemon;
    private final Settings settings;
    private final FailureLog log = FailureLog.ofAdmission();

    /// The newest instance of each disk, by its key.
    private final Map<Object, Instance> newest = new ConcurrentHashMap<>();

    /// The instances that have not closed yet.
    private final Set<Instance> instances = ConcurrentHashMap.newKeySet();

    /// The IDs of the open instances in the monitor.
    private final Set<String> ids = ConcurrentHashMap.newKeySet();

    /// The top node of each disk that a job has kept open after its last client has left, by the disk's key.
    private final Map<Object, Node> nodes = new ConcurrentHashMap<>();

    /// Each releases the instances of one call of [#hold].
    private final Set<Runnable> holds = ConcurrentHashMap.newKeySet();

    private volatile @Nullable IOException closeFailure;

    /// What all exports have in common.
    ///
    /// @param timeout how long a connection may wait for a disk, since its start or the last disk that it found
    public record Settings(String description, int minimumBlockSize, boolean hasAllocationDepth, Duration timeout) {
        /// Rejects the values that an export would reject.
        public Settings {
            Export _ =
                    new Export("", description, new Gate(new MemoryDevice(0))).withMinimumBlockSize(minimumBlockSize);
        }

        private Export export(String name, Gate root) {
            Export export = new Export(name, description, root).withMinimumBlockSize(minimumBlockSize);
            return hasAllocationDepth ? export.withContext(MetaContext.allocationDepth(root)) : export;
        }
    }

    /// Creates the exports of a source that opens its disks with `opener`.
    public OnDemandExports(DiskSource source, ImageOpener opener, Settings settings) {
        this.source = source;
        this.graph = opener.graph();
        this.daemon = opener.daemon();
        this.settings = settings;
    }

    /// Finds nothing, because only a session can hold a disk open.
    @Override
    public Answer resolve(String name) {
        return Refused.absent(name);
    }

    /// Returns the exports that are open.
    @Override
    public List<Export> list() {
        return instances.stream().flatMap(it -> Stream.ofNullable(it.export)).toList();
    }

    @Override
    public Session openSession(Peer peer) {
        return new ClientSession(peer);
    }

    /// Opens the disks that exist without a client, and keeps them open until a client of the monitor has left.
    ///
    /// @param wanted their IDs; empty for all. Other names are ignored
    /// @return why a disk is not open, by its ID
    public Map<String, String> hold(List<String> wanted, Caller caller) throws IOException {
        List<Instance> held = source.storedDisks().stream()
                .filter(disk -> wanted.isEmpty() || wanted.contains(disk.id()))
                .map(disk -> acquire(disk, disk.id()))
                .toList();
        Runnable release = () -> held.forEach(Instance::release);
        holds.add(release);
        caller.whenGone(() -> endHold(release));
        long deadline = System.nanoTime() + HOLD_TIMEOUT.toNanos();
        Map<String, String> failures = new TreeMap<>();
        for (Instance instance : held) {
            if (!await(instance.opened, deadline - System.nanoTime()) || instance.export == null) {
                failures.put(instance.disk.id(), instance.failure);
            }
        }
        return failures;
    }

    private void endHold(Runnable release) {
        if (holds.remove(release)) {
            release.run();
        }
    }

    private Instance acquire(DiskSource.Disk disk, String name) {
        return newest.compute(disk.key(), (_, previous) -> {
            if (previous != null && previous.join()) {
                return previous;
            }
            Instance instance = new Instance(disk);
            instances.add(instance);
            Thread.startVirtualThread(() -> instance.open(name, previous));
            return instance;
        });
    }

    /// Lists the disks for a [dev.lockstep.block.Shutdown].
    public Map<String, Flushable> prepareStop() {
        return ClientWrites.prepareStop(graph, list().stream().map(Export::root).toList());
    }

    /// Waits until the disks have closed. All connections have ended.
    ///
    /// @throws IOException if a disk has failed to flush or to close, now or earlier
    @Override
    public void close() throws IOException {
        source.close();
        holds.forEach(this::endHold);
        long deadline = System.nanoTime() + STOP_TIMEOUT.toNanos();
        for (Instance instance : instances) {
            if (await(instance.opened, deadline - System.nanoTime())) {
                boolean _ = await(instance.closed, Long.MAX_VALUE);
            }
        }
        if (closeFailure != null) {
            throw closeFailure;
        }
    }

    private static boolean await(CountDownLatch latch, long nanos) {
        try {
            return latch.await(nanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    /// One disk from the start of its opening to the end of its closing.
    private final class Instance {
        final DiskSource.Disk disk;
        final CountDownLatch opened = new CountDownLatch(1);
        final CountDownLatch closed = new CountDownLatch(1);

        /// The sessions, and one more during the opening. At 0 the instance closes, and accepts no further user.
        private final AtomicInteger users = new AtomicInteger(2);

        /// Null unless the opening has succeeded.
        volatile @Nullable Export export;

        /// Why there is no export.
        volatile String failure = "its image does not respond; check its drive or server";

        private String id = "";
        private @Nullable Node top;

        Instance(DiskSource.Disk disk) {
            this.disk = disk;
        }

        /// Adds a user, unless the instance has failed to open or has begun to close.
        boolean join() {
            return (opened.getCount() > 0 || export != null) && users.getAndUpdate(n -> n == 0 ? 0 : n + 1) > 0;
        }

        void release() {
            if (users.decrementAndGet() == 0) {
                Thread.startVirtualThread(this::close);
            }
        }

        /// @param previous the disk's previous instance, which may still hold its locks
        void open(String name, @Nullable Instance previous) {
            try {
                if (previous != null && previous.export != null) {
                    boolean _ = await(previous.closed, Long.MAX_VALUE);
                }
                Node node = nodes.get(disk.key());
                Gate root = node != null && graph.contains(node)
                        ? graph.connect(node, node.device().capabilities().readOnly())
                        : FileCalls.call(disk.opening());
                top = node != null && graph.contains(node) ? node : graph.target(root);
                // After a snapshot or a mirror's pivot, the next opening would find an outdated image.
                graph.allow(root, Access.Changes.FILTERS);
                Export made = settings.export(name, root);
                id = disk.id();
                for (int number = 2; !ids.add(id); number++) {
                    id = disk.id() + "#" + number;
                }
                if (daemon != null) {
                    daemon.list(id, root, made);
                }
                export = made;
            } catch (IOException e) {
                failure = FileErrors.describe(e);
                warn(disk.id(), failure);
            } catch (RuntimeException e) {
                failure = e.toString();
                log.failed("cannot open export '%s'".formatted(disk.id()), e);
            } finally {
                opened.countDown();
                release();
            }
        }

        private void close() {
            Export served = export;
            try {
                if (served != null) {
                    if (daemon != null) {
                        daemon.unlist(id);
                    }
                    FileCalls.run(() -> ClientWrites.disconnect(graph, served.root()));
                }
            } catch (UncheckedIOException e) {
                String message = "cannot close export '%s', so its unflushed writes may be lost: %s";
                closeFailure = new IOException(message.formatted(id, e.getMessage()), e);
                log.error(disk.id(), message.formatted(id, e.getMessage()));
            } finally {
                Optional.ofNullable(top).ifPresent(node -> nodes.put(disk.key(), node));
                nodes.values().removeIf(node -> !graph.contains(node));
                ids.remove(id);
                instances.remove(this);
                newest.remove(disk.key(), this);
                closed.countDown();
            }
        }
    }

    private void warn(String id, String cause) {
        log.warn(List.of(id, cause), "cannot open export '%s': %s".formatted(id, cause));
    }

    /// Holds the disk that a connection has last asked for, so that all options of its handshake find one export.
    private final class ClientSession implements Session {
        private long deadlineNanos = System.nanoTime() + settings.timeout().toNanos();
        private final Peer peer;
        private @Nullable Instance held;
        private String heldName = "";
        private String heldIdentity = "";

        ClientSession(Peer peer) {
            this.peer = peer;
        }

        @Override
        public Answer resolve(String name) {
            try {
                Instance instance = held;
                if (instance == null || !name.equals(heldName) || !heldIdentity.equals(peer.tlsIdentity())) {
                    close();
                    DiskSource.Disk disk = source.find(name, peer);
                    if (disk == null) {
                        return Refused.absent(name);
                    }
                    instance = acquire(disk, name);
                    held = instance;
                    heldName = name;
                    heldIdentity = peer.tlsIdentity();
                }
                if (!await(instance.opened, deadlineNanos - System.nanoTime())) {
                    warn(instance.disk.id(), instance.failure + ", or raise --handshake-limit");
                }
                Export export = instance.export;
                if (export != null) {
                    deadlineNanos = System.nanoTime() + settings.timeout().toNanos();
                    return new Found(export);
                }
            } catch (DiskSource.Rejection e) {
                return new Refused(NbdProtocol.REP_ERR_POLICY, String.valueOf(e.getMessage()));
            } catch (IOException e) {
                warn(name, FileErrors.describe(e));
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
            return new Refused("export '%s' cannot be opened, and the server's log has the cause".formatted(name));
        }

        @Override
        public List<Export> list() {
            return List.of();
        }

        @Override
        public List<OptionReply> listing(boolean hasTls) {
            try {
                List<OptionReply> replies = new ArrayList<>();
                source.names().forEach(name -> replies.add(new OptionReply.Server(name, settings.description())));
                replies.add(new OptionReply.Ack());
                return List.copyOf(replies);
            } catch (IOException e) {
                log.warn(source, "cannot list the exports: " + FileErrors.describe(e));
                return List.of(new OptionReply.Refusal(
                        NbdProtocol.REP_ERR_PLATFORM, "cannot list the exports, and the server's log has the cause"));
            }
        }

        @Override
        public @Nullable ImageSite site(Export export) {
            return ExportedSite.behind(graph, export.root(), /* isTransient= */ false);
        }

        @Override
        public void close() {
            if (held != null) {
                source.leave(held.disk, peer, held::release);
                held = null;
            }
        }
    }
}
