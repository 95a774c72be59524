package dev.lockstep.nbd.server;

import dev.lockstep.block.Shutdown;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.ReceivedRequest;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelInitializer;
import io.netty.channel.EventLoop;
import io.netty.channel.epoll.EpollSocketChannel;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// An NBD server: serves [Exports] on any number of addresses. All methods may be called from any
/// thread but an event loop's.
///
/// A minimal server on the loopback interface:
///
/// ```java
/// Export disk = new Export("disk", new MemoryDevice(1 << 20));
/// try (NbdServer server = NbdServer.serve(disk)) {
///     NbdUri uri = server.uri(disk); // nbd://127.0.0.1:40123/disk
///     assertEquals(1 << 20, RemoteDevice.open(RemoteOptions.of(uri)).size());
/// }
/// ```
///
/// A server on several addresses, without structured replies and with an injected fault:
///
/// ```java
/// Export disk = new Export("disk", "a description", Gate.readOnly(new MemoryDevice(1 << 20)));
/// ServerOptions options = ServerOptions.DEFAULT.without(Set.of(Degradation.NO_STRUCTURED));
/// try (NbdServer server = NbdServer.start(Exports.of(disk), options)) {
///     server.listen(Address.loopback());
///     server.listen(new Address.Unix(directory.resolve("nbd.sock")));
///     InjectedFault fault = server.inject(ServerFault.parse("read@4k+4k,nth=2,error=EIO"));
///     assertEquals(0, fault.hits());
/// }
/// ```
public final class NbdServer implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(NbdServer.class);

    /// Enough to diagnose a client, and a bound on memory.
    private static final int COMPLAINTS_MAX = 100;

    private final Exports exports;
    private final ServerOptions options;
    private final Transport transport;
    private final Listeners listeners;
    private final FailureLog admission = FailureLog.ofAdmission();
    private final FailureLog failures = new FailureLog(LOG);
    private final AtomicLong heldBytes = new AtomicLong();
    private final FaultInjector faults = new FaultInjector();
    private final Queue<String> complaints = new ConcurrentLinkedQueue<>();
    private final Set<Connection> connections = ConcurrentHashMap.newKeySet();

    /// Guards: users, wasUsed, hasLastBroken. Condition: `changed` is signalled for threads that wait
    /// until there are no users.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private int users;
    private boolean wasUsed;

    /// Whether the latest user to leave has not sent `NBD_CMD_DISC`.
    private boolean hasLastBroken;

    /// Whether the exports have been returned to their owner, who may have closed them.
    private volatile boolean ownerFlushes;

    private NbdServer(Exports exports, ServerOptions options) {
        this.exports = exports;
        this.options = options;
        this.transport = new Transport(options, exports.isReplicated());
        this.listeners = new Listeners(options, transport, admission, failures, Starter::new);
    }

    /// Starts a server with the default options and no listener.
    public static NbdServer start(Exports exports) {
        return start(exports, ServerOptions.DEFAULT);
    }

    /// Starts a server with no listener.
    public static NbdServer start(Exports exports, ServerOptions options) {
        return new NbdServer(exports, options);
    }

    /// Starts a server on a free loopback TCP port. It admits only this process's user and root.
    ///
    /// @throws IOException if no port is free
    public static NbdServer serve(Export... exports) throws IOException {
        NbdServer server = start(Exports.of(exports));
        try {
            server.listen(Address.loopback(), IpFamilies.BOTH, /* isExplicit= */ false);
            return server;
        } catch (IOException e) {
            server.closeNow();
            throw e;
        }
    }

    /// Returns the URI of an export on the server's first address.
    public NbdUri uri(Export export) {
        return new NbdUri(addresses().getFirst(), export.name());
    }

    /// Adds a listener. A stale socket file is replaced. A host name is bound on all its addresses.
    ///
    /// @return the bound address, with the chosen port if 0 was requested
    /// @throws IOException if the address cannot be bound
    public Address listen(Address address) throws IOException {
        return listen(address, IpFamilies.BOTH);
    }

    /// Adds a listener that uses only the given IP versions.
    public Address listen(Address address, IpFamilies families) throws IOException {
        return listen(address, families, true);
    }

    /// Adds a listener for an address from the command line or the monitor.
    ///
    /// @param isExplicit false for a TCP address whose host the operator has omitted. The listener then admits only
    ///     this process's user and root, unless the options name networks or TLS authenticates the clients
    public Address listen(Address address, IpFamilies families, boolean isExplicit) throws IOException {
        Address bound = listeners.listen(address, families, isExplicit);
        warnIfExposed();
        return bound;
    }

    /// Logs one warning if any host can write to an export. The owner of the exports calls it after adding one.
    public void warnIfExposed() {
        listeners.warnIfExposed(exports::list);
    }

    /// Accepts clients on an inherited listening socket, which is closed with the server. Its file is not removed.
    ///
    /// @return the socket's address
    /// @throws IOException if the descriptor is not a listening socket
    public Address adopt(int fd) throws IOException {
        Address bound = listeners.adopt(fd);
        warnIfExposed();
        return bound;
    }

    /// Serves one client on an inherited connected socket, and returns when the client has disconnected.
    ///
    /// @throws IOException if the descriptor is not a socket
    public void serve(int fd) throws IOException, InterruptedException {
        boolean unix = InheritedSockets.isUnix(fd);
        InheritedSockets.makeNonBlocking(fd);
        Channel channel = transport.connected(fd, unix);
        if (listeners.admit(channel)) {
            channel.pipeline().addLast(new Starter());
            ChannelFuture _ = transport.loops().register(channel);
            channel.closeFuture().await();
        }
    }

    /// Returns the addresses that this server listens on.
    public List<Address> addresses() {
        return listeners.addresses();
    }

    /// Returns the current clients, including those in the handshake.
    public List<ConnectionInfo> connections() {
        return connections.stream().map(Connection::info).toList();
    }

    /// Returns the first hundred protocol violations of clients: those that ended a connection, and invalid options
    /// and requests that were answered with an error.
    public List<String> complaints() {
        return List.copyOf(complaints);
    }

    void complain(String complaint) {
        if (complaints.size() < COMPLAINTS_MAX) {
            complaints.add(complaint);
        }
    }

    /// Reports every future request to a listener, in place of an earlier one. That includes requests that are
    /// rejected or hit by a fault. The listener runs on an event loop before the request is executed, and must not
    /// block.
    public void observeRequests(Consumer<ReceivedRequest> listener) {
        faults.observe(listener);
    }

    /// Injects a fault into future requests.
    public InjectedFault inject(ServerFault fault) {
        return faults.add(fault);
    }

    /// Closes every connection that uses `export`, and returns when their requests have completed. None of them
    /// reaches the device afterwards. To prevent new connections, make the [Exports] reject the export first.
    ///
    /// This blocks while the device does not complete a request; fail its gate first in that case.
    public void closeConnections(Export export) throws InterruptedException {
        closeConnectionsIf(export::equals);
    }

    /// Does [#closeConnections] for all exports that match.
    public void closeConnectionsIf(Predicate<Export> unwanted) throws InterruptedException {
        for (Connection connection : disconnectClientsOf(unwanted)) {
            connection.awaitEnd();
        }
    }

    /// Closes every connection that uses `export`, without waiting for their requests, which get no reply.
    public void hangUp(Export export) throws InterruptedException {
        hangUpIf(export::equals);
    }

    /// Does [#hangUp(Export)] for all exports that match.
    public void hangUpIf(Predicate<Export> unwanted) throws InterruptedException {
        List<Connection> _ = disconnectClientsOf(unwanted);
    }

    /// Returns the export of each connection that is open or has requests in flight.
    public List<Export> exportsInUse() {
        return connections.stream()
                .flatMap(it -> Stream.ofNullable(it.export()))
                .toList();
    }

    /// Probes the clients of some exports, for up to 2 s each. That ends the connections of a host that has rebooted.
    public void probeClients(Predicate<Export> wanted) throws InterruptedException {
        long begin = System.nanoTime();
        for (Connection client : clientsOf(wanted).toList()) {
            boolean _ = client.peer.responds(begin);
        }
    }

    /// Returns the IDs of the processes that are connected to some exports through a Unix socket.
    public Set<Integer> clientProcesses(Predicate<Export> wanted) {
        return clientsOf(wanted)
                .map(it -> it.peer.unixProcessId())
                .filter(id -> id > 0)
                .collect(Collectors.toSet());
    }

    private Stream<Connection> clientsOf(Predicate<Export> wanted) {
        return connections.stream().filter(it -> Stream.ofNullable(it.export()).anyMatch(wanted));
    }

    private List<Connection> disconnectClientsOf(Predicate<Export> unwanted) throws InterruptedException {
        // A handshake that is just opening such an export has recorded it when its loop runs the next task.
        for (EventLoop loop : connections.stream()
                .filter(it -> it.export() == null)
                .map(Connection::loop)
                .distinct()
                .toList()) {
            loop.submit(() -> {}).await();
        }
        List<Connection> closed = new ArrayList<>();
        for (Connection connection : connections) {
            Export used = connection.export();
            if (used != null && unwanted.test(used)) {
                connection.close();
                connection.awaitClosed();
                closed.add(connection);
            }
        }
        return closed;
    }

    /// Returns when at least one client has opened an export and all such clients have disconnected. A client whose
    /// connection has broken gets some time to reconnect.
    public void awaitLastClient(Duration reconnectTime) throws InterruptedException {
        lock.lock();
        try {
            do {
                while (!wasUsed || users > 0) {
                    changed.await();
                }
            } while (hasLastBroken && (changed.awaitNanos(reconnectTime.toNanos()) > 0 || users > 0));
        } finally {
            lock.unlock();
        }
    }

    /// Shuts down gracefully: accepts no more requests, answers those in flight, disconnects, and flushes the writable
    /// exports. A client that reconnects can send the other requests again. A client has ten
    /// seconds to read its last replies. The devices stay open.
    ///
    /// @throws IOException if a disk fails or hangs; the other disks have been flushed
    public void stop() throws IOException {
        if (ownerFlushes) {
            finishConnections();
            awaitEnd();
            return;
        }
        Shutdown.run("the NBD server", () -> WrittenExports.of(exports), () -> {
            finishConnections();
            awaitEnd();
            WrittenExports.flush(exports);
        });
    }

    /// Shuts down as [#stop] does, but only logs a failure, and waits for the requests in flight without a limit.
    @Override
    public void close() {
        try {
            stop();
        } catch (IOException e) {
            LOG.error("unflushed writes may be lost: {}", e.getMessage());
            awaitConnections();
        }
    }

    /// Does the first part of [#close]: when it returns, the server no longer uses its exports. The
    /// caller flushes their images, and can close them before [#close] waits for the server's threads.
    public void finishConnections() {
        stopListening();
        connections.forEach(Connection::finish);
        awaitConnections();
    }

    /// Stops listening and disconnects all clients. Requests in flight continue but get no reply, so the disk's
    /// owner may now fail them. [#closeNow] waits for them.
    public void hangUp() {
        stopListening();
        List<Connection> closed = List.copyOf(connections);
        closed.forEach(Connection::close);
        closed.forEach(Connection::awaitClosed);
    }

    /// Closes every connection immediately, and returns when the requests in flight have completed. They get no
    /// reply.
    public void closeNow() {
        hangUp();
        awaitEnd();
    }

    Exports exports() {
        return exports;
    }

    FailureLog admission() {
        return admission;
    }

    FailureLog failures() {
        return failures;
    }

    FaultInjector faults() {
        return faults;
    }

    AtomicLong heldBytes() {
        return heldBytes;
    }

    void negotiated(Connection connection, Export export) {
        listeners.warnIfExposed(() -> List.of(export));
        LOG.debug("{}: opened an export", connection);
        lock.lock();
        try {
            users++;
            wasUsed = true;
        } finally {
            lock.unlock();
        }
    }

    void ended(Connection connection, boolean orderly) {
        Export used = connection.export();
        if (used != null) {
            exports.disconnected(used, orderly);
        }
        connections.remove(connection);
        if (used == null) {
            return;
        }
        lock.lock();
        try {
            users--;
            hasLastBroken = !orderly;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Keeps the socket files when the server closes, for callers that remove them and fail if they are missing.
    public void leaveSocketFiles() {
        listeners.leaveSocketFiles();
    }

    private void stopListening() {
        ownerFlushes = true;
        listeners.close();
        faults.end();
    }

    private void awaitEnd() {
        awaitConnections();
        transport.shutDown();
    }

    private void awaitConnections() {
        try {
            for (Connection connection : connections) {
                connection.awaitEnd();
            }
        } catch (InterruptedException e) {
            connections.forEach(Connection::close);
            Thread.currentThread().interrupt();
        }
    }

    /// Begins the handshake.
    private final class Starter extends ChannelInitializer<Channel> {
        @Override
        protected void initChannel(Channel channel) {
            Connection connection = new Connection(NbdServer.this, channel);
            connections.add(connection);
            if (channel instanceof EpollSocketChannel tcp) {
                HostWatch.over(tcp, () -> connection.drop("its host no longer responds"));
            }
            channel.pipeline().addLast(new HandshakeHandler(connection, exports, options));
            if (listeners.isClosing()) {
                // It was accepted before, and added after, the other connections were closed.
                connection.close();
            }
        }
    }
}
