package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.client.UnflushedWrites;
import dev.lockstep.runtime.Notifier;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The disks of a pair as the clients of one host use them, wherever the primary is.
///
/// A request that finds no route, or whose route ends, waits for the next route and is sent again. It fails
/// when the time-out expires, or when the new primary lacks writes that this host has acknowledged.
/// If it may lack only unflushed writes, they are [read back][UnflushedWrites] first. All methods are
/// thread-safe.
public final class Volume implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    static final String WRITES_LOST =
            "the primary has crashed or its disk has failed, and writes that were acknowledged"
                    + " but not flushed are missing or cannot be verified; restart the guest, whose caches do not match the disk";

    /// The pause before a request is sent again on the route that has just failed it.
    private static final long RETRY_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

    /// A request on a route.
    interface Request {
        /// Sends the request to a device.
        ///
        /// @param route the number of the route
        /// @return false if the request must be sent again
        boolean run(BlockDevice device, long route) throws BlockException;
    }

    /// A route in use.
    ///
    /// @param number increases with each route, and when the primary of a route may have lost writes
    record Binding(Route route, long number) {}

    private final LongSupplier timeoutNanos;
    private final ClientServer server;
    private final Supplier<@Nullable String> waitingFor;
    private final Runnable exportsChanged;
    private final Notifier routeChanged = new Notifier();
    private final AtomicInteger waiting = new AtomicInteger();
    private final ThrottleGroup limits = new ThrottleGroup(Limits.NONE);
    private final ThrottleGroup.Member throttle = limits.join();
    private final Set<VolumeClient> clients = ConcurrentHashMap.newKeySet();
    private final Map<String, SharedDisk> sharedDisks = new ConcurrentHashMap<>();

    /// Guards: changes of binding, routeNumber, history, disks and group. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable Binding binding;

    /// The number of the current binding, or of the next one if there is none.
    private volatile long routeNumber = 1;

    private volatile List<VolumeDisk.Description> disks = List.of();

    /// The history of the last primary that a route led to.
    private volatile @Nullable Identity history;

    /// The last revert that a primary has reported. Guarded by `lock`.
    private long revertedAt;

    /// The connections that own the volume or are about to acquire it; null if there are none.
    private volatile @Nullable ClientGroup group;

    private volatile String host;
    private volatile Runnable waitListener = () -> {};
    private volatile boolean closed;
    final Supervision supervision = new Supervision();
    final FailureHold failureHold = new FailureHold();
    final WriterProcesses writers;

    /// @param host the member name of this host; empty if it has none
    /// @param timeoutNanos how long a request waits for a route
    /// @param waitingFor describes what keeps the volume from serving, for error messages
    /// @param exportsChanged runs after the server has been given new exports
    Volume(
            String host,
            ClientServer server,
            LongSupplier timeoutNanos,
            Supplier<@Nullable String> waitingFor,
            Runnable exportsChanged) {
        this.host = host;
        this.server = server;
        this.timeoutNanos = timeoutNanos;
        this.waitingFor = waitingFor;
        this.exportsChanged = exportsChanged;
        writers = new WriterProcesses(server.writersFile(), this::host);
        group = writers.newestGroup();
    }

    /// Returns the member name of this host; empty if it has none.
    public String host() {
        return host;
    }

    /// Sets the member name of this host, which a pair has only after it has gained a membership record.
    public void setHost(String name) {
        host = name;
    }

    /// Sets whether a supervisor runs the clients' guest, and restarts it after a loss of writes. If so, requests
    /// wait for a route without a time limit, and after a loss they fail on new connections too, which QEMU opens
    /// by itself. Setting it to false forgets a loss.
    public void setSupervised(boolean next) {
        supervision.setActive(next);
        if (!next) {
            routeChanged.signal();
        }
    }

    /// Whether acknowledged writes were lost since the volume has been supervised.
    public boolean hasLostWrites() {
        return supervision.hasLostWrites(history);
    }

    /// Limits the reads and writes of this host's clients. One thread at a time calls this.
    public void limit(Limits next) {
        if (!next.equals(limits.limits())) {
            limits.limit(next);
        }
    }

    /// Returns the queue that requests pass before their time-out begins. All connections share it.
    ThrottleGroup.Member throttle() {
        return throttle;
    }

    /// Waits until requests have a route, and returns whether they do.
    boolean awaitRoute(Duration timeout) throws InterruptedException {
        return routeChanged.await(() -> binding != null || closed, timeout) && !closed;
    }

    /// Whether requests have a route, and new clients see at least this size.
    boolean serves(long minBytes) {
        lock.lock();
        try {
            return binding != null && !closed && disks.stream().allMatch(disk -> disk.sizeBytes() >= minBytes);
        } finally {
            lock.unlock();
        }
    }

    /// Sets the disks that new clients see. Connected clients keep the size that they were given.
    public void offer(List<VolumeDisk.Description> described) {
        lock.lock();
        try {
            if (!described.equals(disks)) {
                disks = List.copyOf(described);
                server.offer(
                        IntStream.range(0, described.size())
                                .mapToObj(this::export)
                                .toList(),
                        this::connect);
            }
            exportsChanged.run();
        } finally {
            lock.unlock();
        }
    }

    private Export export(int disk) {
        Export fresh = new Export(
                disks.get(disk).name(), new VolumeClient(this, disk, disks.get(disk), WriterProcesses.Origin.UNKNOWN));
        return server.list().stream()
                .filter(old -> old.name().equals(fresh.name()))
                .findFirst()
                .map(old ->
                        new Export(fresh.name(), "", fresh.root(), false, 1, false, fresh.contexts(), old.statistics()))
                .orElse(fresh);
    }

    private VolumeClient connect(Export export, WriterProcesses.Origin origin) {
        VolumeClient client = ((VolumeClient) export.root().device()).forConnection(origin);
        clients.add(client);
        if (clients.size() == 1) {
            waitListener.run();
        }
        return client;
    }

    void disconnected(VolumeClient client) {
        clients.remove(client);
        ClientGroup current = group;
        if (current != null && client.isWriter() && clients.stream().noneMatch(VolumeClient::isWriter)) {
            current.closeChannel();
        }
    }

    /// Whether a connection of this host writes to a disk.
    boolean hasWriter(int disk) {
        return clients.stream().anyMatch(client -> client.disk() == disk && client.isWriter());
    }

    /// Whether a process has a connection on which it has written.
    boolean isUsedBy(WriterProcesses.Client process) {
        return clients.stream().anyMatch(client -> client.belongsTo(process));
    }

    /// Sends requests along a route from now on.
    ///
    /// @param identity the history of the primary that it leads to
    /// @param owner the volume's owner there
    /// @param observedNanos a time at which, or after which, the primary had that owner
    public void useRoute(Route next, Identity identity, Optional<Ownership> owner, long observedNanos) {
        lock.lock();
        try {
            WriteLoss loss = history == null ? WriteLoss.NONE : identity.lossSince(history);
            if (loss == WriteLoss.ANY) {
                disconnectClients("the new primary may lack writes that were acknowledged");
            }
            history = identity;
            ClientGroup current = group;
            if (current != null && current.observe(owner)) {
                addMembers(current, observedNanos);
            }
            if (loss == WriteLoss.NONE && isCurrent(next)) {
                return;
            }
            unbind();
            if (loss != WriteLoss.NONE) {
                sharedDisks.values().forEach(disk -> disk.unflushed().suspect(routeNumber));
            }
            binding = new Binding(next, routeNumber);
        } finally {
            lock.unlock();
        }
        routeChanged.signal();
    }

    /// Receives a primary's last revert, before its route is used. A revert disconnects the clients that have used the
    /// disk before it, which the primary did not know of, because their caches no longer match the disk.
    public void noteRevert(long version) {
        lock.lock();
        try {
            if (version != revertedAt) {
                revertedAt = version;
                if (clients.stream().anyMatch(VolumeClient::hasUsedDisk)) {
                    disconnectClients("it has been reverted to a snapshot");
                }
                // The revert has replaced these writes.
                sharedDisks.values().stream()
                        .map(SharedDisk::unflushed)
                        .forEach(it -> it.completeFlush(it.beginFlush(), routeNumber));
            }
        } finally {
            lock.unlock();
        }
    }

    private boolean isCurrent(Route route) {
        Binding current = binding;
        return current != null && current.route().equals(route);
    }

    private void unbind() {
        Binding current = binding;
        if (current != null) {
            binding = null;
            routeNumber = current.number() + 1;
        }
    }

    /// Returns the number of the current route, or of the next one if there is none.
    long routeNumber() {
        return routeNumber;
    }

    /// Returns the history of the last primary that a route led to, or null before the first route.
    public @Nullable Identity history() {
        lock.lock();
        try {
            return history;
        } finally {
            lock.unlock();
        }
    }

    /// Whether [#history] has this generation. It takes no lock, so a change of the route may be under way.
    boolean isInGeneration(Nonce generation) {
        Identity current = history;
        return current != null && current.generation().equals(generation);
    }

    /// Whether a primary's history is older than that of the last route, so that it has been replaced.
    boolean isSuperseded(Identity identity) {
        lock.lock();
        try {
            return history != null && history.descendsFrom(identity);
        } finally {
            lock.unlock();
        }
    }

    /// Makes requests wait, if this route is the current one.
    public void endRoute(Route ended) {
        lock.lock();
        try {
            if (isCurrent(ended)) {
                unbind();
            }
        } finally {
            lock.unlock();
        }
        routeChanged.signal();
    }

    /// Closes the connections of all clients, and fails their requests.
    private void disconnectClients(String reason) {
        if (!clients.isEmpty()) {
            LOG.warn("disconnecting the clients of the volume: {}", reason);
            if (!server.isReadOnly()) {
                supervision.recordLoss();
            }
            server.disconnectAll();
            clients.forEach(VolumeClient::close);
            routeChanged.signal();
        }
    }

    /// Sets what runs, without blocking, when a request begins to wait for a route, and when the first client connects.
    void onWait(Runnable action) {
        waitListener = action;
    }

    boolean hasClients() {
        return !clients.isEmpty();
    }

    /// Returns how many requests wait for a route.
    public int waiting() {
        return waiting.get();
    }

    /// Whether clients of this host own the volume.
    public boolean isOwner() {
        ClientGroup current = group;
        return current != null && current.isOwner();
    }

    SharedDisk sharedDisk(String disk) {
        return sharedDisks.computeIfAbsent(disk, _ -> new SharedDisk());
    }

    boolean isClosed() {
        return closed;
    }

    /// Returns the binding if it leads to this host's disks; otherwise null.
    @Nullable
    Binding localBinding() {
        Binding current = binding;
        return current != null && current.route().isLocal() ? current : null;
    }

    /// Makes the connections that were open at a time members of the group that owned the volume then.
    void addMembers(ClientGroup owner, long nanos) {
        clients.forEach(client -> client.joinIfOpenAt(owner, nanos));
    }

    /// Returns the group for a connection's first write: the one that is writing, or a new one.
    ClientGroup join() {
        lock.lock();
        try {
            ClientGroup current = group;
            if (current == null || current.isRevoked()) {
                current = new ClientGroup(this::host);
                group = current;
            }
            return current;
        } finally {
            lock.unlock();
        }
    }

    /// Waits before a held request is sent again. Returns false as soon as no guest can use its result.
    boolean awaitRetry(VolumeClient client, Duration delay) {
        boolean isUseless = routeChanged.awaitUninterruptibly(
                () -> !supervision.isActive() || closed || client.isClosed() || hasLostWrites(), delay.toNanos());
        clients.forEach(VolumeClient::noteWait);
        return !isUseless;
    }

    /// Carries out a request, on as many routes as it takes.
    ///
    /// @param write whether it changes the disk, and so needs ownership
    void execute(VolumeClient client, boolean write, Request request) throws BlockException {
        long begin = System.nanoTime();
        while (true) {
            Binding current = awaitRoute(client, begin);
            boolean verifies = client.unflushed().needsVerification();
            client.requireNoLoss();
            if (verifies) {
                verify(client, current);
            } else if (attempt(client, current, write, request)) {
                client.noteUse();
                return;
            }
        }
    }

    /// Reads this host's unflushed writes back. One that the primary cannot read counts as lost.
    private void verify(VolumeClient client, Binding current) {
        UnflushedWrites unflushed = client.unflushed();
        try {
            boolean _ = attempt(client, current, false, (device, route) -> {
                reportLoss(client, unflushed.verify(device::read, route));
                return true;
            });
        } catch (BlockException _) {
            reportLoss(client, unflushed.conclude(false, current.number()));
        }
    }

    private void reportLoss(VolumeClient client, boolean present) {
        if (!present) {
            supervision.recordLoss();
            LOG.warn("{}: all requests on earlier connections fail: {}", client.description(), WRITES_LOST);
        }
    }

    /// Sends a request on one route, and returns whether it is complete.
    private boolean attempt(VolumeClient client, Binding current, boolean write, Request request)
            throws BlockException {
        Route route = current.route();
        BlockDevice device = null;
        try {
            device = write ? client.writer(route) : route.reader(client.disk());
            return request.run(device, current.number());
        } catch (BlockException e) {
            prepareRetry(client, route, write, device, e);
            return false;
        }
    }

    /// Awaits a write that has been started on a route's device, and returns false if it must be sent again.
    boolean await(VolumeClient client, Binding used, BlockDevice device, Pending write) throws BlockException {
        try {
            write.await();
            return true;
        } catch (BlockException e) {
            prepareRetry(client, used.route(), true, device, e);
            return false;
        }
    }

    /// Throws an error if it is the primary's answer, and otherwise pauses before the request is sent again.
    ///
    /// @param device null if the route has not provided one
    private void prepareRetry(
            VolumeClient client, Route route, boolean write, @Nullable BlockDevice device, BlockException error)
            throws BlockException {
        // A primary on this host holds a request only for a limited time, while it lacks replicas or its lease.
        if (supervision.isActive() && route.isLocal() && error.kind() == Kind.TIMEOUT) {
            pause(() -> !isCurrent(route), RETRY_NANOS);
            return;
        }
        if (device == null
                ? error.kind() == Kind.DENIED || error.kind() == Kind.READ_ONLY
                : route.confirmsFailure(device, error)) {
            throw error;
        }
        if (write && device != null) {
            client.dropWriter(device);
        }
        LOG.debug("{}: a request is sent again: {}", client.description(), error.getMessage());
        pause(() -> !isCurrent(route), RETRY_NANOS);
    }

    private void pause(BooleanSupplier until, long nanos) {
        waiting.incrementAndGet();
        waitListener.run();
        boolean _ = routeChanged.awaitUninterruptibly(until, nanos);
        // The writes of other connections may be waiting for this request's range.
        clients.forEach(VolumeClient::noteWait);
        waiting.decrementAndGet();
    }

    private Binding awaitRoute(VolumeClient client, long beginNanos) throws BlockException {
        while (true) {
            Binding current = binding;
            if (closed || client.isClosed() || (current == null && !client.waitsForRoute)) {
                throw new BlockException(Kind.GONE, "%s: the client was disconnected".formatted(client.description()));
            }
            long left = supervision.isActive()
                    ? Long.MAX_VALUE
                    : timeoutNanos.getAsLong() - (System.nanoTime() - beginNanos);
            if (left <= 0) {
                throw new BlockException(
                        Kind.TIMEOUT,
                        "%s: no node could serve the request for %d s; it waited for %s"
                                .formatted(
                                        client.description(),
                                        TimeUnit.NANOSECONDS.toSeconds(timeoutNanos.getAsLong()),
                                        Objects.requireNonNullElse(waitingFor.get(), "the primary")));
            }
            if (current != null) {
                return current;
            }
            pause(() -> binding != null || closed || client.isClosed(), left);
        }
    }

    /// Fails the requests that wait, and all later ones.
    @Override
    public void close() {
        closed = true;
        throttle.release(1);
        routeChanged.signal();
    }
}
