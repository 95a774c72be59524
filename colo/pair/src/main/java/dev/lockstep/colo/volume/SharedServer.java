package dev.lockstep.colo.volume;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// An NBD server that volumes join and leave while it runs. The part of an export's name before the first slash
/// selects the volume. Thread-safe.
public final class SharedServer {
    private static final int EVENT_LOOPS_MAX = 8;

    private final PairTls tls;
    private final boolean exclusive;
    private final NbdServer server;
    private final Map<String, Exports> volumes = new ConcurrentSkipListMap<>();

    /// The exports whose requests may never complete.
    private final Set<Export> abandoned = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    private volatile Exports others = Exports.of();
    private volatile Function<String, Optional<String>> reservations = _ -> Optional.empty();
    private volatile Address address;

    private SharedServer(Address address, PairTls tls, boolean exclusive, Duration spin) {
        this.address = address;
        this.tls = tls;
        this.exclusive = exclusive;
        int loops =
                exclusive ? 1 : Math.min(EVENT_LOOPS_MAX, Runtime.getRuntime().availableProcessors());
        server = NbdServer.start(
                new Router(), tls.serverOptions(address).withEventLoops(loops).withSpin(spin));
    }

    /// Creates a server for one volume, which receives every export name. The server ends when that volume leaves.
    public static SharedServer forOneVolume(Address address, PairTls tls) {
        return new SharedServer(address, tls, true, ServerOptions.SPIN_ALONE);
    }

    /// Creates a server for the volumes of a host, which ends with [#close].
    public static SharedServer forHost(Address address, PairTls tls) {
        return new SharedServer(address, tls, false, Duration.ZERO);
    }

    /// Creates a server for the clients of a host, which ends with [#close]. After a short request, its loops poll
    /// briefly for the next request, because a wake-up would be a large part of its time.
    public static SharedServer forHostClients(Address address, PairTls tls) {
        return new SharedServer(address, tls, false, ServerOptions.SPIN_ALONE);
    }

    private final class Router implements Exports {
        @Override
        public Answer resolve(String name) {
            return volumes.getOrDefault(key(name), others).resolve(name);
        }

        @Override
        public List<Export> list() {
            return Stream.concat(volumes.values().stream(), Stream.of(others))
                    .flatMap(it -> it.list().stream())
                    .toList();
        }

        /// The listener decides on TLS for all volumes, so a client that retries need not cause a listing of them.
        @Override
        public boolean hasTlsOnly() {
            return false;
        }

        @Override
        public boolean isReplicated() {
            return true;
        }

        @Override
        public boolean isReplica(Export export) {
            return volumes.getOrDefault(key(export.name()), others).isReplica(export);
        }

        @Override
        public Attachment attach(Export export, Runnable hangUp, Peer peer) {
            Exports volume = volumes.getOrDefault(key(export.name()), others);
            if (volume.equals(others) && volume.resolve(export.name()) instanceof Refused) {
                hangUp.run();
                return Exports.super.attach(export, hangUp);
            }
            return volume.attach(export, hangUp, peer);
        }
    }

    private String key(String export) {
        int slash = export.indexOf('/');
        return exclusive ? "" : slash < 0 ? export : export.substring(0, slash);
    }

    /// Binds the address, unless that has been done. Only one thread at a time calls this.
    ///
    /// @return the address, with the port that was chosen
    public Address listen() throws IOException {
        if (server.addresses().isEmpty()) {
            address = server.listen(address);
        }
        return address;
    }

    /// Returns the URI of an export, with the port that was chosen.
    public NbdUri uri(String export) {
        Address bound = address;
        return new NbdUri(bound, export, tls.uri(bound));
    }

    /// Returns the file of a volume's [WriterProcesses], beside the socket; null for a TCP address.
    @Nullable
    Path writersFile(String volume) {
        return address instanceof Address.Unix(Path socket) ? Path.of(socket + "." + volume + ".writers") : null;
    }

    public NbdServer server() {
        return server;
    }

    /// Serves the exports of a volume.
    public void add(String volume, Exports exports) {
        volumes.put(key(volume), exports);
    }

    /// Serves the names that select no volume.
    public void setOthers(Exports exports) {
        others = exports;
    }

    /// Reserves volumes for the clients that append [ClientServer#RESERVED] to the name. Connected clients stay.
    ///
    /// @param reasons returns why a volume is reserved, or empty. It runs on an event loop
    public void setReservations(Function<String, Optional<String>> reasons) {
        reservations = reasons;
    }

    Optional<String> reservation(String volume) {
        return reservations.apply(volume);
    }

    /// Refuses new clients of a volume and disconnects its present ones. Their requests continue without a reply.
    public void hangUp(String volume) {
        volumes.remove(key(volume));
        if (exclusive) {
            server.hangUp();
            return;
        }
        try {
            server.hangUpIf(export -> key(export.name()).equals(volume));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Keeps [#remove] from waiting for the present clients of a volume, whose disk hangs.
    public void abandon(String volume) {
        server.exportsInUse().stream()
                .filter(it -> key(it.name()).equals(volume))
                .forEach(abandoned::add);
    }

    /// Disconnects the clients of a volume, and returns when their requests have completed.
    public void remove(String volume) {
        volumes.remove(key(volume));
        if (exclusive) {
            close();
            return;
        }
        try {
            server.closeConnectionsIf(export -> key(export.name()).equals(volume) && !abandoned.contains(export));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Stops listening and disconnects all clients. Their requests continue without a reply.
    public void hangUp() {
        server.hangUp();
    }

    public void close() {
        server.closeNow();
    }
}
