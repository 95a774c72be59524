package dev.lockstep.control;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumOpener;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.control.bitmap.BitmapActions;
import dev.lockstep.control.blockjob.BlockdevAmend;
import dev.lockstep.control.blockjob.BlockdevCreate;
import dev.lockstep.control.blockjob.ChainCommands;
import dev.lockstep.control.blockjob.CopyCommands;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.command.TransactionCommands;
import dev.lockstep.control.device.DeviceCommands;
import dev.lockstep.control.device.MediumCommands;
import dev.lockstep.control.disk.DiskCommands;
import dev.lockstep.control.disk.DiskServer;
import dev.lockstep.control.export.ExportCommands;
import dev.lockstep.control.export.ExportServer;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Devices;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.CorruptionEvents;
import dev.lockstep.control.node.DiskSwitches;
import dev.lockstep.control.node.GraphCommands;
import dev.lockstep.control.node.HumanCommands;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.ReplicationCommands;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.control.object.FdCommands;
import dev.lockstep.control.object.ObjectCommands;
import dev.lockstep.control.object.QomCommands;
import dev.lockstep.control.quorum.QuorumCommands;
import dev.lockstep.control.snapshot.SnapshotCommands;
import dev.lockstep.control.statistics.StatisticsCommands;
import dev.lockstep.control.statistics.ThrottleCommands;
import dev.lockstep.export.WriteBuffering;
import dev.lockstep.image.DiskAgent;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.client.NbdOpener;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.scrub.ScrubSettings;
import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The storage daemon: a block graph, its exports, and the QMP commands that change them.
///
/// ```java
/// try (Daemon daemon = new Daemon(monitor)) {
///     daemon.execute("blockdev-add", KeyValues.parse("driver=null-co,node-name=n"));
///     daemon.awaitQuit();
/// }
/// ```
public final class Daemon implements Closeable {
    /// The event that `quit` emits.
    private static final String SHUTDOWN = "SHUTDOWN";

    private final Graph graph = new Graph();
    private final UserObjects objects;
    private final Devices devices = new Devices(graph);
    private final ExportTable table;
    private final ExportServer server;
    private final NodeCommands nodes;
    private final ExportCommands exports;
    private final JobCommands jobs;
    private final QuorumEvents quorums;
    private final CorruptionEvents corruptions;
    private final ReplicationCommands replication;
    private final CountDownLatch quit = new CountDownLatch(1);
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Map<String, Command<?>> commands = new TreeMap<>();
    private final Map<String, ObjectNode> chardevs = new ConcurrentHashMap<>();
    private volatile @Nullable IOException stopFailure;
    private volatile @Nullable ScrubSettings scrubs;

    /// Creates a daemon without nodes, which cannot replicate to a hub.
    ///
    /// @param monitor receives the daemon's commands, except those whose names it already has, and
    ///     sends its events
    public Daemon(QmpServer monitor) {
        this(monitor, DiskAgent.Maker.NONE);
    }

    /// Creates a daemon without nodes, which can replicate to a hub through `agents`.
    public Daemon(QmpServer monitor, DiskAgent.Maker agents) {
        objects = new UserObjects((options, credentials) -> {
            DiskAgent agent = agents.start(options, credentials);
            agent.sendEventsTo(monitor);
            agent.watchGuests(this::isCached);
            agent.watchProcesses(this::clientProcesses);
            return agent;
        });
        quorums = new QuorumEvents(monitor);
        FdCommands descriptors = new FdCommands();
        table = new ExportTable(
                graph, id -> monitor.event(ExportCommands.DELETED, Json.object().put("id", id)));
        server = new ExportServer(table, descriptors::take);
        Names names = new Names(graph, table, devices);
        jobs = new JobCommands(monitor::event);
        Registry drivers = Drivers.all(objects)
                .with("quorum", new QuorumOpener(quorums::emit))
                .with("nbd", new NbdOpener(objects::findCredentials).withDescriptors(descriptors::take))
                .withNodeAliases(names::nodeNameOf);
        corruptions = new CorruptionEvents(monitor, names);
        nodes = new NodeCommands(names, drivers, jobs, this::watch);
        exports = new ExportCommands(names, nodes, objects, server);
        TargetRules targets = new TargetRules(names, nodes, objects);
        SnapshotCommands snapshots = new SnapshotCommands(targets);
        CopyCommands copies = new CopyCommands(targets, jobs);
        DeviceCommands guests = new DeviceCommands(names, nodes, monitor::event);
        replication = new ReplicationCommands(names, monitor::event);
        BitmapActions bitmaps = new BitmapActions(names);
        List.of(
                        nodes.commands(),
                        new GraphCommands(names, nodes, replication::trackQuorums).commands(),
                        new QuorumCommands(names, nodes, jobs, drivers, objects).commands(),
                        snapshots.commands(),
                        new DiskCommands(new DiskServer(monitor, names, nodes, drivers, objects), jobs).commands(),
                        new TransactionCommands(
                                        graph,
                                        Stream.of(snapshots.actions(), copies.actions(), bitmaps.actions())
                                                .flatMap(List::stream)
                                                .toList())
                                .commands(),
                        new StatisticsCommands(names, nodes, monitor::event).commands(),
                        new ThrottleCommands(names, nodes, objects).commands(),
                        new HumanCommands(names, nodes).commands(),
                        guests.commands(),
                        List.of(
                                new BlockdevCreate(names, nodes, jobs, objects).command(),
                                new BlockdevAmend(names, nodes, jobs, objects).command()),
                        new MediumCommands(names, guests, exports, jobs, monitor::event).commands(),
                        exports.commands(),
                        List.of(Command.action(
                                "nbd-server-start",
                                ServerDescription.Legacy.class,
                                legacy -> legacy.description().start(server, objects))),
                        bitmaps.commands(),
                        jobs.commands(),
                        copies.commands(),
                        new ChainCommands(names, nodes, jobs).commands(),
                        descriptors.commands(),
                        Monitors.commands(chardevs),
                        new QomCommands(objects).commands(),
                        new ObjectCommands(objects, nodes, exports).commands(),
                        replication.commands(),
                        List.of(quitting(monitor)))
                .forEach(subject -> subject.forEach(each -> commands.put(each.name(), each)));
        monitor.commands().forEach(own -> commands.remove(own.name()));
        commands.values().forEach(command -> command.register(monitor));
        List.of(
                        SHUTDOWN,
                        CorruptionEvents.CORRUPTED,
                        DeviceCommands.DELETED,
                        MediumCommands.MOVED,
                        ExportCommands.DELETED,
                        QuorumEvents.REPORT_BAD,
                        QuorumEvents.FAILURE,
                        QuorumEvents.CHILD_STATE,
                        StatisticsCommands.THRESHOLD,
                        ReplicationCommands.STATE_CHANGED)
                .forEach(monitor::announce);
        JobCommands.EVENTS.forEach(monitor::announce);
    }

    private Command<Command.Nothing> quitting(QmpServer monitor) {
        return Command.action(
                "quit",
                "Shuts the daemon down: removes the exports, then closes the nodes. Replies once other "
                        + "programs can open the images, or after 10 seconds.",
                Command.Nothing.class,
                _ -> quit(monitor));
    }

    private void quit(QmpServer monitor) throws IOException, InterruptedException {
        monitor.event(SHUTDOWN, Json.object().put("guest", false).put("reason", "host-qmp-quit"));
        quit();
        boolean _ = closed.await(Drain.TIMEOUT.toNanos(), TimeUnit.NANOSECONDS);
        IOException failure = stopFailure;
        if (failure != null) {
            throw failure;
        }
    }

    /// Returns the graph, to which the caller may add its own nodes.
    public Graph graph() {
        return graph;
    }

    /// Sends a node's events to the monitor, and recovers its stored state. [#describe] does that too.
    public void watch(Node node) {
        replication.recover(node);
        corruptions.watch(node);
        quorums.watch(graph, node);
        ScrubSettings settings = scrubs;
        if (settings != null && node.bare() instanceof QuorumDevice quorum) {
            boolean _ = quorum.scheduleScrubs(settings);
        }
    }

    /// Scrubs each writable quorum that is opened or described from now on. A short-lived daemon does not call this.
    public void scheduleScrubs(ScrubSettings settings) {
        scrubs = settings;
    }

    /// Opens a node, which stays open until the daemon closes.
    public Node open(Options options) throws IOException {
        return nodes.open(options);
    }

    /// Records the options of a node that no command opened, so that queries report them.
    public void describe(Node node, Options options) {
        nodes.describe(node, options);
    }

    /// Opens a node of the start command, or the image to which its disk has switched.
    ///
    /// @param given a node, or a device with an inline `drive`
    /// @param records whether to record switches. A record that has been followed is always kept up to date
    public void addNode(StartNodes start, Options given, boolean records) throws IOException, InterruptedException {
        Options drive = given.find("drive") instanceof Options inline ? inline : null;
        String name = StartNodes.name(drive == null ? given : drive);
        Options options = start.options(name, drive == null ? given : drive);
        StartNodes.Origin origin = start.origin(name);
        try {
            if (options != null && drive != null) {
                execute("device_add", given.with("drive", options));
            } else if (options != null) {
                execute("blockdev-add", options);
            }
        } catch (IOException e) {
            throw origin == null ? e : origin.explain(e);
        }
        if (origin != null && (records || origin.followed() != null)) {
            Node node = drive == null ? graph.node(name) : graph.nodes().getLast();
            switches().track(Objects.requireNonNull(node), origin);
        }
    }

    /// Returns the recorder of the switches of a start command's disks.
    public DiskSwitches switches() {
        return nodes.switches();
    }

    /// Lets new nodes refer to the objects with which the caller has opened its own.
    public void borrowObjects(UserObjects others) {
        objects.borrow(others);
    }

    /// Declares that the program has an NBD server of its own, which commands cannot change.
    public void declareOtherServer() {
        server.markAsSecond();
    }

    /// Includes an export of another NBD server in queries. Commands cannot remove it.
    ///
    /// @param edge the graph edge that its clients use
    public void list(String id, Gate edge, Export export) {
        table.list(id, edge, export);
    }

    /// Undoes [#list].
    public void unlist(String id) {
        table.unlist(id);
    }

    /// Returns the objects that nodes, servers and monitors can refer to.
    UserObjects objects() {
        return objects;
    }

    /// Returns the entries of `query-chardev`, by ID.
    Map<String, ObjectNode> chardevs() {
        return chardevs;
    }

    /// Runs a command with arguments from a command line.
    ///
    /// @throws IllegalArgumentException if an argument is invalid
    public void execute(String command, Options arguments) throws IOException, InterruptedException {
        run(Objects.requireNonNull(commands.get(command)), arguments);
    }

    /// Starts the NBD server from the options of `--nbd-server`.
    ///
    /// @throws IllegalArgumentException if an option is invalid
    public void serve(Options description) throws IOException, InterruptedException {
        run(
                Command.action("nbd-server", "", ServerDescription.class, asked -> asked.start(server, objects)),
                description);
    }

    private static void run(Command<?> command, Options arguments) throws IOException, InterruptedException {
        JsonNode _ = command.execute(TextArguments.of(command.structure(), arguments));
    }

    /// Lets completing jobs end and cancels the others, so that no client's request waits for a job's target.
    public void cancelJobs() {
        jobs.cancelAll();
    }

    /// Makes [#awaitQuit] return.
    public void quit() {
        quit.countDown();
    }

    /// Lets `quit` reply immediately, for a caller that closes the monitor before the disks.
    public void answerQuit() {
        closed.countDown();
    }

    /// Returns whether shutdown has been requested.
    public boolean isEnding() {
        return quit.getCount() == 0;
    }

    /// Waits until shutdown is requested.
    public void awaitQuit() throws InterruptedException {
        quit.await();
    }

    /// Completes the requests in flight, removes all exports, and flushes and closes the nodes from the top
    /// down. Nodes with other users stay open.
    ///
    /// @throws IOException if a disk fails or hangs; the other disks have been flushed
    @Override
    public void close() throws IOException {
        try {
            Shutdown.run("the daemon", this::prepareStop, this::stop);
        } catch (IOException e) {
            stopFailure = e;
            throw e;
        } finally {
            closed.countDown();
        }
    }

    /// Lifts the I/O limits, and lists the disks that the daemon's clients have written to.
    public Map<String, Flushable> prepareStop() {
        return ClientWrites.prepareStop(
                graph,
                Stream.concat(
                                table.ownEntries().stream().map(ExportTable.Entry::edge),
                                devices.all().stream().flatMap(device -> Stream.ofNullable(device.edge())))
                        .toList());
    }

    private void stop() throws IOException {
        // Scripts open an image right after they signal the daemon, so the nodes close before the server.
        try (Closer last = new Closer()) {
            Attempts<IOException> steps = new Attempts<>(IOException.class);
            steps.make(objects::forgetClosedDisks);
            steps.make(jobs::close);
            steps.make(replication::close);
            steps.make(() -> Optional.ofNullable(server.shutDown()).ifPresent(last::add));
            steps.make(table::endAll);
            devices.all().forEach(device -> steps.make(() -> devices.remove(device.id())));
            steps.make(graph::leaveAllToUsers);
            steps.make(objects::closeAgents);
            // A job that hangs keeps its nodes open.
            prepareStop().values().forEach(disk -> steps.make(disk::flush));
            steps.finish();
        }
    }

    /// Whether a client or an image format above a device may have cached its contents.
    private boolean isCached(BlockDevice device) {
        return nodesAbove(device).anyMatch(node -> table.hasClients(node) || !WriteBuffering.isUnbuffered(node));
    }

    private Set<Integer> clientProcesses(BlockDevice device) {
        return nodesAbove(device).flatMap(table::clientProcesses).collect(Collectors.toSet());
    }

    private Stream<Node> nodesAbove(BlockDevice device) {
        return graph.nodes().stream()
                .filter(disk -> disk.bare().equals(device))
                .flatMap(disk -> graph.above(disk).stream());
    }
}
