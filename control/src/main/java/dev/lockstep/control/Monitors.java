package dev.lockstep.control;

import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.qmp.UnixConnection;
import java.io.IOException;
import java.nio.channels.ByteChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Implements `--chardev` and `--monitor`. Not thread-safe.
public final class Monitors {
    /// The polling interval while waiting for the first client.
    private static final long POLL_NANOS = 5_000_000;

    private static final int PORT_MAX = 65535;

    private final QmpServer server;
    private final UserObjects objects;
    private final ByteChannel standardStreams;
    private final boolean insecure;
    private final Map<String, ObjectNode> descriptions;
    private final Map<String, Chardev> chardevs = new HashMap<>();

    /// An endpoint for a monitor.
    private sealed interface Chardev {}

    /// @param waits whether start-up waits for the first client
    private record Listening(
            ListeningPlaces places, @Nullable ServerTls tls, boolean waits) implements Chardev {}

    private record Connecting(Address address) implements Chardev {}

    private record Inherited(int descriptor) implements Chardev {}

    private record Stdio() implements Chardev {}

    /// The character device backends.
    private enum Backend {
        SOCKET,
        STDIO
    }

    /// The monitor modes. Only QMP is supported.
    private enum Mode {
        CONTROL
    }

    /// @param standardStreams the channel for `stdio`
    /// @param insecure whether a monitor that does not authenticate its clients may be reachable from other hosts
    public Monitors(QmpServer server, Daemon daemon, ByteChannel standardStreams, boolean insecure) {
        this.server = server;
        this.objects = daemon.objects();
        this.descriptions = daemon.chardevs();
        this.standardStreams = standardStreams;
        this.insecure = insecure;
    }

    /// Returns the commands that query character devices.
    static List<Command<?>> commands(Map<String, ObjectNode> descriptions) {
        return List.of(
                Command.query("query-chardev", _ -> Json.array().addAll(descriptions.values())),
                Command.query("query-chardev-backends", _ -> {
                    ArrayNode all = Json.array();
                    for (Backend backend : Backend.values()) {
                        all.addObject().put("name", JobCommands.name(backend));
                    }
                    return all;
                }));
    }

    private void describe(String id, Chardev chardev) {
        String place = switch (chardev) {
            case Stdio _ -> "stdio";
            case Inherited(int descriptor) -> "fd:" + descriptor;
            case Connecting(Address address) -> address.toString();
            case Listening listening -> listening.places().addresses().getFirst() + ",server=on";
        };
        descriptions.put(
                id, Json.object().put("label", id).put("filename", place).put("frontend-open", false));
    }

    /// What `--chardev help` prints.
    public static String help() {
        StringBuilder help = new StringBuilder("Available chardev backend types:\n");
        for (Backend backend : Backend.values()) {
            help.append("  ").append(backend.name().toLowerCase(Locale.ROOT)).append('\n');
        }
        return help.toString();
    }

    /// Defines a character device: `socket` or `stdio`.
    public void addChardev(Options definition) throws IOException {
        OptionReader options = new OptionReader("the character device", definition);
        String id = options.text("id");
        Chardev made = switch (options.choice("backend", Backend.class, Backend.SOCKET)) {
            case STDIO -> new Stdio();
            case SOCKET -> socket(options);
        };
        options.finish();
        if (chardevs.putIfAbsent(id, made) != null) {
            throw options.invalid("Chardev with id '%s' already exists".formatted(id));
        }
        describe(id, made);
    }

    private Chardev socket(OptionReader options) throws IOException {
        if (options.has("fd")) {
            return new Inherited((int) options.number("fd", 0, Integer.MAX_VALUE, 0));
        }
        String path = options.textOrNull("path");
        ListeningPlaces places = path != null
                ? ListeningPlaces.unix(path)
                : ListeningPlaces.tcp(
                        options.text("host"),
                        (int) options.number("port", 0, PORT_MAX, 0),
                        options.has("to") ? options.number("to", 0, PORT_MAX, 0) : null,
                        options.has("ipv4") ? options.bool("ipv4", true) : null,
                        options.has("ipv6") ? options.bool("ipv6", true) : null,
                        false);
        Address address = places.addresses().getFirst();
        boolean listens = options.bool("server", false);
        boolean waits = options.bool("wait", listens);
        String credentials = options.textOrNull("tls-creds");
        String authorization = options.textOrNull("tls-authz");
        if (!listens) {
            return new Connecting(places.first());
        }
        ServerTls tls = credentials == null ? null : ServerTls.required(objects.credentials(credentials));
        boolean authenticates = tls != null && tls.authenticatesClients();
        if (!authenticates && !address.isLoopback() && !insecure) {
            throw options.invalid(("a monitor on %s would be reachable from other hosts without authentication; use a "
                            + "loopback address or tls-creds that verify the clients, or pass --insecure")
                    .formatted(address));
        }
        if (tls != null && authorization != null) {
            tls = tls.withAuthorization(objects.authorization(authorization));
        }
        return new Listening(places, tls, waits);
    }

    /// The JDK's Unix sockets cannot receive descriptors, so [UnixConnection] is used for them.
    private static ByteChannel connect(Address address) throws IOException {
        try {
            return address instanceof Address.Unix(Path path)
                    ? UnixConnection.connect(path)
                    : SocketChannel.open(address.socketAddress());
        } catch (IOException e) {
            throw new IOException("Failed to connect to '%s': %s".formatted(address, e.getMessage()), e);
        }
    }

    /// Serves QMP on a character device.
    public void addMonitor(Options definition) throws IOException {
        OptionReader options = new OptionReader("the monitor", definition);
        String id = options.text("chardev");
        String _ = options.textOrNull("id");
        Mode _ = options.choice("mode", Mode.class, Mode.CONTROL);
        // Ignored: every reply is one line.
        boolean _ = options.bool("pretty", false);
        options.finish();
        descriptions.computeIfPresent(id, (_, info) -> info.deepCopy().put("frontend-open", true));
        switch (chardevs.get(id)) {
            case null -> throw options.invalid("chardev \"%s\" not found".formatted(id));
            case Stdio _ -> server.serve(standardStreams, "standard input");
            case Inherited(int descriptor) -> server.serve(new UnixConnection(descriptor), "descriptor " + descriptor);
            case Connecting(Address address) -> server.serve(connect(address), address.toString());
            case Listening(ListeningPlaces places, ServerTls tls, boolean waits) -> {
                Address _ = places.listen((address, families) -> server.listen(address, families, tls));
                while (waits && server.connectionCount() == 0 && !Thread.interrupted()) {
                    // Polling suffices, because this wait happens only at start-up.
                    LockSupport.parkNanos(POLL_NANOS);
                }
            }
        }
    }
}
