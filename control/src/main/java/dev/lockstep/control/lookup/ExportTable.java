package dev.lockstep.control.lookup;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.Urls;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.export.Endpoint;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ExportedSite;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.LongConsumer;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The daemon's exports of all types. Thread-safe.
@SuppressWarnings("InvalidBlockTag")
public final class ExportTable {
    /// The type of an NBD export.
    public static final String NBD = "nbd";

    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(5);
    private static final int PROBE_ROUNDS = 8;
    private static final long HANG_UP_NANOS = 250_000_000;
    private static final long LOOK_NANOS = 5_000_000;

    private final Graph graph;
    private final Consumer<String> deleted;

    /// Guards additions to `entries`, and the failures of their edges.
    private final ReentrantLock lock = new ReentrantLock();

    /// By ID, the oldest first.
    private final Map<String, Owned> entries = Collections.synchronizedMap(new LinkedHashMap<>());

    /// Exports of other servers, which commands report but do not change.
    private final Map<String, Entry> foreign = Collections.synchronizedMap(new LinkedHashMap<>());

    /// The first failure of a removal whose command had already returned.
    private final AtomicReference<@Nullable UncheckedIOException> unreported = new AtomicReference<>();

    /// One export.
    public static final class Entry {
        private final String id;
        private final String type;
        private final Gate edge;
        private final Export export;
        private final AtomicBoolean ending = new AtomicBoolean();

        /// The IDs of the jobs that change its data.
        private final List<String> jobs = new CopyOnWriteArrayList<>();

        /// @param type the name of the export type in QMP
        /// @param edge the graph edge that its requests pass
        public Entry(String id, String type, Gate edge, Export export) {
            this.id = id;
            this.type = type;
            this.edge = edge;
            this.export = export;
        }

        public String id() {
            return id;
        }

        public String type() {
            return type;
        }

        /// Returns the edge for its requests.
        public Gate edge() {
            return edge;
        }

        public Export export() {
            return export;
        }

        /// Returns the statistics of its clients' requests.
        public RequestStatistics statistics() {
            return export.statistics();
        }

        /// Returns whether it rejects new clients and is waiting for its last requests.
        public boolean isEnding() {
            return ending.get();
        }

        /// Returns why it serves no client until a job has ended, or null.
        public @Nullable String suspension() {
            return jobs.stream()
                    .findFirst()
                    .map(job ->
                            "cannot use export '%s' while job '%s' is changing its data. Wait for the job, or cancel it"
                                    .formatted(id, job))
                    .orElse(null);
        }

        /// Makes it reject new clients, and returns whether it accepted them until now.
        public boolean beginEnding() {
            return ending.compareAndSet(false, true);
        }
    }

    private record Owned(Entry entry, Endpoint endpoint, List<DirtyBitmap> bitmaps) {}

    /// Creates an empty table.
    ///
    /// @param deleted receives the ID of each removed export
    public ExportTable(Graph graph, Consumer<String> deleted) {
        this.graph = graph;
        this.deleted = deleted;
    }

    /// Returns the site of the image that an export serves at present, or null. It does not block.
    public @Nullable ImageSite site(Export export) {
        return entries().stream()
                .filter(it -> it.export().equals(export))
                .findFirst()
                .map(it -> ExportedSite.behind(graph, it.edge(), /* isTransient= */ false))
                .orElse(null);
    }

    /// Returns all exports, those of other servers first.
    public List<Entry> entries() {
        return Stream.concat(List.copyOf(foreign.values()).stream(), ownEntries().stream())
                .toList();
    }

    /// Returns the daemon's own exports of one type.
    public List<Entry> entries(String type) {
        return owned().stream()
                .map(Owned::entry)
                .filter(entry -> entry.type.equals(type))
                .toList();
    }

    /// Adds an export of another NBD server to the list.
    public void list(String id, Gate edge, Export export) {
        foreign.put(id, new Entry(id, NBD, edge, export));
    }

    /// Removes an export of another server from the list.
    public void unlist(String id) {
        foreign.remove(id);
    }

    /// Returns the export with this ID, or null.
    @Nullable
    public Entry find(String id) {
        Owned owned = entries.get(id);
        return foreign.getOrDefault(id, owned == null ? null : owned.entry);
    }

    /// Returns the number of the daemon's own exports.
    public int size() {
        return entries.size();
    }

    /// Fails if an export ID is already in use.
    public void checkFree(String id) throws QmpException {
        if (find(id) != null) {
            throw new QmpException("Block export id '%s' is already in use".formatted(id));
        }
    }

    /// Adds an export. Its removal closes the endpoint, releases the bitmaps and disconnects the edge.
    public void add(Entry entry, Endpoint endpoint, List<DirtyBitmap> bitmaps) throws QmpException {
        lock.lock();
        try {
            checkFree(entry.id);
            entries.put(entry.id, new Owned(entry, endpoint, List.copyOf(bitmaps)));
        } finally {
            lock.unlock();
        }
    }

    /// Returns whether one of the daemon's own exports of a node has a client.
    public boolean hasClients(Node node) {
        return owned().stream().anyMatch(it -> node.equals(graph.target(it.entry.edge)) && it.endpoint.hasClients());
    }

    /// Returns the IDs of the local processes that are connected to the exports of a node.
    public Stream<Integer> clientProcesses(Node node) {
        return owned().stream()
                .filter(it -> node.equals(graph.target(it.entry.edge)))
                .flatMap(it -> it.endpoint.clientProcesses().stream());
    }

    /// Notifies the clients of every export whose size has changed.
    public void announceSizes() {
        owned().forEach(owned -> owned.endpoint.announceSize());
    }

    /// Removes an export.
    ///
    /// @param hard whether to disconnect its clients. The call then returns at once, and the export
    ///     is removed when their last requests have completed
    public void remove(String id, boolean hard) throws QmpException, InterruptedException {
        if (foreign.containsKey(id)) {
            throw new QmpException(
                    "Export '%s' cannot be removed: it does not belong to the daemon's NBD server".formatted(id));
        }
        Owned owned = entries.get(id);
        if (owned == null || owned.entry.isEnding()) {
            throw new QmpException("Export '%s' is not found".formatted(id));
        }
        if (!hard && keepsClients(owned.endpoint)) {
            throw new QmpException("export '%s' still in use".formatted(id));
        }
        if (!owned.entry.beginEnding()) {
            throw new QmpException("Export '%s' is not found".formatted(id));
        }
        if (owned.endpoint.hasClients()) {
            owned.endpoint.hangUp();
            Thread.ofVirtual().name("end of export " + id).start(() -> endInBackground(owned));
        } else {
            end(owned);
        }
    }

    private void endInBackground(Owned owned) {
        try {
            end(owned);
        } catch (UncheckedIOException e) {
            LoggerFactory.getLogger("lockstep.daemon")
                    .error("cannot close the disk of export '{}': {}", owned.entry.id, e.getMessage());
            unreported.compareAndSet(null, e);
        }
    }

    /// Returns the exports of a node, or of the nodes above it, to which clients are connected.
    public List<Entry> connectedTo(Node node) {
        return owned().stream()
                .filter(it ->
                        Stream.ofNullable(graph.target(it.entry.edge)).anyMatch(served -> graph.isAbove(served, node))
                                && keepsClients(it.endpoint))
                .map(Owned::entry)
                .toList();
    }

    /// Returns the edges of the exports that show a node, perhaps through filters, and have no clients.
    public List<Gate> idleEdgesOf(Node node) {
        return owned().stream()
                .filter(it -> Stream.ofNullable(graph.target(it.entry.edge))
                                .anyMatch(served ->
                                        NodeNames.belowFilters(graph, served).equals(node))
                        && !keepsClients(it.endpoint))
                .map(it -> it.entry.edge)
                .toList();
    }

    /// Makes some of the daemon's own exports serve no client until [#resume]. An NBD export rejects connections, and
    /// any other fails its requests. A client that has connected since the job's checks is disconnected.
    public void suspend(String job, Predicate<Entry> affected) {
        for (Owned owned : owned()) {
            if (affected.test(owned.entry)) {
                owned.entry.jobs.add(job);
                updateEdge(owned.entry);
                if (owned.entry.type.equals(NBD)) {
                    try {
                        owned.endpoint.hangUp();
                    } catch (InterruptedException _) {
                        Thread.currentThread().interrupt();
                    }
                }
            }
        }
    }

    /// Ends a job's [#suspend]. Does not block.
    public void resume(String job) {
        ownEntries().stream().filter(it -> it.jobs.removeIf(job::equals)).forEach(this::updateEdge);
    }

    private void updateEdge(Entry entry) {
        if (!entry.type.equals(NBD)) {
            lock.lock();
            try {
                String reason = entry.suspension();
                entry.edge.setLastingFailure(
                        reason == null ? null : new BlockException(BlockException.Kind.IO, reason));
            } finally {
                lock.unlock();
            }
        }
    }

    /// Returns whether clients remain connected. Waits briefly, because a disconnect is noticed
    /// with a delay.
    private static boolean keepsClients(Endpoint endpoint) {
        long deadline = System.nanoTime() + HANG_UP_NANOS;
        while (endpoint.hasClients() && System.nanoTime() < deadline) {
            LockSupport.parkNanos(LOOK_NANOS);
        }
        return endpoint.hasClients();
    }

    /// Disconnects the clients of an export, waits for their last requests, and removes it.
    public void end(Entry entry) {
        Optional.ofNullable(entries.get(entry.id))
                .filter(owned -> owned.entry.equals(entry))
                .ifPresent(this::end);
    }

    /// Ends several exports, even if the disks of some fail to close.
    public void endEach(List<Entry> ending) {
        Attempts<UncheckedIOException> attempts = new Attempts<>(UncheckedIOException.class);
        ending.forEach(entry -> attempts.make(() -> end(entry)));
        attempts.finish();
    }

    /// Returns the daemon's own exports.
    public List<Entry> ownEntries() {
        return owned().stream().map(Owned::entry).toList();
    }

    private List<Owned> owned() {
        return List.copyOf(entries.values());
    }

    /// Ends all of the daemon's own exports.
    ///
    /// @throws UncheckedIOException if a disk fails to close, or has done so in the background
    public void endAll() {
        endEach(ownEntries());
        UncheckedIOException earlier = unreported.getAndSet(null);
        if (earlier != null) {
            throw earlier;
        }
    }

    private void end(Owned owned) {
        boolean _ = owned.entry.beginEnding();
        try {
            owned.endpoint.close();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return;
        }
        if (entries.remove(owned.entry.id, owned)) {
            owned.bitmaps.forEach(DirtyBitmap::release);
            try {
                ClientWrites.disconnect(graph, owned.entry.edge);
            } finally {
                deleted.accept(owned.entry.id);
            }
        }
    }

    /// Fails if storage that is about to be overwritten is one of these exports.
    public void requireForeign(Options storage) throws IOException {
        if (new Option.Text(NBD).equals(storage.find("driver"))) {
            try (OpenImage opened = OpenImage.open(storage, Inherited.NOTHING, Drivers.all())) {
                probe(null, opened.image());
            }
            return;
        }
        QuorumTree quorum = QuorumTree.find(storage);
        for (Option child : quorum == null ? storage.without("backing").values().values() : quorum.children()) {
            if (child instanceof Options options) {
                requireForeign(options);
            }
        }
    }

    /// Fails if a node that is about to be overwritten is stored on one of these exports.
    ///
    /// @param source if not null, only the exports that share its data count
    public void requireForeign(Node target, @Nullable Node source) throws IOException {
        if (target.driver().equals(NBD)) {
            probe(source, target);
        }
        for (Map.Entry<String, Gate> child : target.children().entrySet()) {
            Node below = graph.target(child.getValue());
            if (below != null && !child.getKey().equals("backing")) {
                requireForeign(below, source);
            }
        }
    }

    /// An export has many addresses, so this looks for reads of random odd lengths in the statistics. Another
    /// client's request cannot hide one, and will not match them all.
    private void probe(@Nullable Node source, Node client) throws IOException {
        List<Entry> exports = entries().stream()
                .filter(it -> it.type.equals(NBD))
                .filter(it -> source == null
                        || Stream.ofNullable(graph.target(it.edge))
                                .anyMatch(served -> graph.isAbove(served, source) || graph.isAbove(source, served)))
                .toList();
        if (client.device().size() >= 512
                && !exports.isEmpty()
                && FileCalls.testWithin(
                        client,
                        PROBE_TIMEOUT,
                        () -> IntStream.range(0, PROBE_ROUNDS).allMatch(_ -> receivesRead(exports, client)))) {
            throw new QmpException("%s is an export of this server. Choose another target"
                    .formatted(Urls.redact(client.bare().description())));
        }
    }

    private static boolean receivesRead(List<Entry> exports, Node client) {
        int bytes =
                ThreadLocalRandom.current().nextInt(Math.clamp(client.device().size(), 512, 8192)) | 1;
        AtomicBoolean isSeen = new AtomicBoolean();
        LongConsumer listener = length -> isSeen.compareAndSet(false, length == bytes);
        exports.forEach(it -> it.statistics().oddLengthListeners().add(listener));
        try {
            // The server has counted the first read when it replies to the second.
            for (int length : new int[] {bytes, 512}) {
                new Gate(client.device()).read(0, ByteBuffer.allocate(length));
            }
        } catch (BlockException _) {
            // The caller's own requests report a failing target.
        } finally {
            exports.forEach(it -> it.statistics().oddLengthListeners().remove(listener));
        }
        return isSeen.get();
    }
}
