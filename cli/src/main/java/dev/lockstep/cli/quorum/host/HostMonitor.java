package dev.lockstep.cli.quorum.host;

import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.MonitorClientOptions;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A running host of a named quorum, and its monitor. The commands of a daemon run on the host that serves the quorum,
/// whichever host receives them.
public final class HostMonitor implements Closeable {
    private static final String FORWARD = "quorum-forward";

    /// The daemon's commands that would move the disk or change its children without a record in the layout.
    private static final Pattern OMITTED = Pattern.compile(
            "disk-start|x-blockdev-change|block-commit|(blockdev|drive)-mirror|blockdev-snapshot(-sync)?");

    private final QmpServer monitor = new QmpServer(CalledAs.PROCESS.qmpVersion(), InstantSource.system());
    private final CountDownLatch quit = new CountDownLatch(1);
    private final QuorumHost host;
    private final HostOptions options;

    /// A connection to the server for each client whose commands are forwarded.
    private final Map<Caller, Forwarding> forwardings = new ConcurrentHashMap<>();

    private record Forwarding(String server, QmpClient client) {}

    private record Takeover(
            @Argument(value = "Whether to continue although another host may have newer writes.", otherwise = "false")
            boolean force,

            @Argument("The child whose data is kept, although others may have newer writes.") @Nullable
            String prefer) {}

    private record OneChild(
            @Argument("A path on the server, `HOST:PATH` or an NBD URI.")
            String child) {}

    private record Exchange(
            @Argument("The sender's layout.") String layout) {}

    private record HandOver(@Argument("The next server.") String host) {}

    private record Forward(
            @Argument("The command.") String command,
            @Argument("Its arguments, as JSON.") String json) {}

    private HostMonitor(HostOptions options) throws IOException {
        this.options = options;
        host = new QuorumHost(options, monitor);
    }

    /// Starts a host. It succeeds although the quorum cannot be opened yet, and the status then gives the reason.
    public static HostMonitor start(HostOptions options) throws IOException, InterruptedException {
        HostMonitor started = new HostMonitor(options);
        try {
            started.register();
            Address _ = started.monitor.listen(options.monitor(), options.tls().server(options.monitor()));
            started.host.start();
            return started;
        } catch (IOException | InterruptedException | RuntimeException e) {
            try (started) {
                throw e;
            }
        }
    }

    private void register() throws IOException {
        host.protocol.commands().forEach(it -> it.register(monitor));
        ownCommands().forEach(it -> it.register(monitor));
        Set<String> own =
                Set.copyOf(monitor.commands().stream().map(CommandType::name).toList());
        for (CommandType type : OpenQuorum.commands()) {
            if (!own.contains(type.name()) && !OMITTED.matcher(type.name()).matches()) {
                monitor.register(
                        type,
                        (arguments, caller) -> host.isServer()
                                ? runOnQuorum(type.name(), arguments, caller)
                                : forward(type.name(), arguments, caller));
            }
        }
    }

    private List<Command<?>> ownCommands() {
        return List.of(
                Command.action("quit", "Stops this host's service.", Command.Nothing.class, _ -> quit.countDown()),
                new Command<>(
                        "quorum-takeover",
                        "Makes this host the server, and returns the `rule` that has allowed it.",
                        Takeover.class,
                        this::takeOver),
                onServer(
                        "quorum-expect-child",
                        "Lets a host export a child that is about to be added. Returns whether it `responds`, and the"
                                + " `layout`.",
                        child -> layoutWith(Json.object().put("responds", host.expect(child)))),
                onServer(
                        "quorum-prefer",
                        "Opens the quorum again, with one child's data after a split brain.",
                        child -> {
                            var _ = host.takeOver(/* isForced= */ false, child);
                            return Json.object();
                        }),
                new Command<>(HostLinks.EXCHANGE, "Between hosts: returns the newer layout.", Exchange.class, asked -> {
                    host.store.merge(Layout.parse(asked.layout()));
                    return layoutWith(Json.object());
                }),
                new Command<>(
                        QuorumHost.HAND_OVER,
                        "Between hosts: closes the quorum for another server.",
                        HandOver.class,
                        asked -> Json.object()
                                .put("layout", host.handOver(asked.host()).text())),
                new Command<>(FORWARD, "Between hosts: runs a command on the server.", Forward.class, this::receive));
    }

    private ObjectNode layoutWith(ObjectNode reply) {
        return reply.put("layout", host.store.get().text());
    }

    private Command<OneChild> onServer(String name, String summary, Command.Handler<Child> handler) {
        return new Command<>(
                name,
                summary,
                OneChild.class,
                (asked, caller) -> host.isServer()
                        ? handler.run(Child.parse(asked.child(), options.host()))
                        : forward(name, Json.object().put("child", asked.child()), Objects.requireNonNull(caller)));
    }

    private JsonNode takeOver(Takeover asked) throws IOException, InterruptedException {
        try {
            ObjectNode reply = Json.object().put("server", options.host());
            Child preferred = asked.prefer() == null ? null : Child.parse(asked.prefer(), options.host());
            host.takeOver(asked.force(), preferred).ifPresent(rule -> reply.put("rule", rule.toString()));
            return reply;
        } catch (IOException | IllegalArgumentException e) {
            // `verify` needs a server, and there may be none.
            String takeover = "quorum takeover " + options.name() + (asked.force() ? " --force" : "");
            String cause =
                    String.valueOf(e.getMessage()).replace("quorum verify --repair --prefer", takeover + " --prefer");
            throw new QmpException("cannot take over %s: %s".formatted(options.name(), names().display(cause)));
        }
    }

    private ChildNames names() {
        return new ChildNames(options, host.store.get());
    }

    private JsonNode runOnQuorum(String command, ObjectNode arguments, Caller caller)
            throws IOException, InterruptedException {
        // The operator gives and sees the client's size, and the daemon the stored one.
        int header = options.keyTag().headerBytes();
        try {
            if (command.equals("quorum-resize") && arguments.path("size").canConvertToLong()) {
                arguments.put("size", arguments.path("size").asLong() + header);
            }
            JsonNode result =
                    host.serving().quorum.monitor.execute(command, names().sources(command, arguments), caller);
            if (command.equals("quorum-status")) {
                host.recordNow();
                for (JsonNode quorum : result) {
                    ((ObjectNode) quorum)
                            .put("virtual-size", quorum.path("virtual-size").asLong() - header)
                            .put("encrypted", header > 0);
                }
            }
            return names().display(command, result);
        } catch (QmpException e) {
            throw new QmpException(e.errorClass(), names().display(e.description()));
        } catch (IOException | IllegalArgumentException e) {
            throw new QmpException(names().display(String.valueOf(e.getMessage())));
        }
    }

    /// A forwarded command is not forwarded again, because two hosts may briefly take each other for the server.
    private JsonNode receive(Forward asked, @Nullable Caller caller) throws IOException, InterruptedException {
        if (!host.isServer() || !(Json.parse(asked.json()) instanceof ObjectNode arguments)) {
            throw new QmpException(
                    "%s is no longer the server of %s; try again".formatted(options.host(), options.name()));
        }
        return monitor.execute(asked.command(), arguments, Objects.requireNonNull(caller));
    }

    private JsonNode forward(String command, ObjectNode arguments, Caller caller)
            throws IOException, InterruptedException {
        String server = host.store.get().server();
        ObjectNode request = Json.object().put("command", command).put("json", Json.text(arguments));
        try {
            return connection(server, caller).execute(FORWARD, request, MonitorClientOptions.ANSWER_TIMEOUT);
        } catch (QmpException e) {
            throw e;
        } catch (IOException e) {
            throw new QmpException(
                    "%s, the server of %s, does not respond: %s. Start the quorum there, or run `lockstep quorum takeover %2$s`"
                            .formatted(server, options.name(), e.getMessage()));
        }
    }

    private QmpClient connection(String server, Caller caller) throws IOException, InterruptedException {
        Forwarding known = forwardings.get(caller);
        if (known != null && known.server.equals(server) && known.client.isOpen()) {
            return known.client;
        }
        QmpClient client = host.links.connectUntilSilent(server);
        closeForwarding(forwardings.put(caller, new Forwarding(server, client)));
        if (known == null) {
            caller.whenGone(() -> closeForwarding(forwardings.remove(caller)));
        }
        return client;
    }

    private static void closeForwarding(@Nullable Forwarding ended) {
        if (ended != null) {
            ended.client.close();
        }
    }

    /// Returns the URI at which this host's clients reach the disk.
    public NbdUri uri() {
        return new NbdUri(options.export(), options.name(), options.tls().uri(options.export()));
    }

    /// Runs a command of the monitor.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    /// Waits for the monitor's `quit`.
    public void awaitQuit() throws InterruptedException {
        quit.await();
    }

    @Override
    public void close() throws IOException {
        try (monitor) {
            host.close();
        }
    }
}
