package dev.lockstep.colo;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.MarkedBytes;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// Where the guest of a side attaches: a listener with an export for each disk. All of them lead
/// through one edge, so whoever holds that holds every disk at the same moment.
public final class GuestServer {
    private final PairTls tls;
    private final List<PairNodes.Part> parts;
    private final List<Export> exports;
    private final NbdServer server;
    private volatile List<NbdUri> uris;

    /// A server that does not listen yet.
    ///
    /// @param edge to the pair's device
    /// @param lacking what a peer may lack of that, for clients that ask; null if it is not told
    /// @param address where it is to listen
    /// @param serves whether clients are let in at the moment; asked on an event loop
    public GuestServer(
            Daemon daemon,
            PairNodes nodes,
            Gate edge,
            @Nullable MarkedBytes lacking,
            PairTls tls,
            Address address,
            BooleanSupplier serves)
            throws IOException {
        this.tls = tls;
        this.parts = nodes.parts();
        this.exports = new ArrayList<>();
        for (PairNodes.Part part : parts) {
            Export export = export(nodes, part, edge);
            if (lacking != null) {
                MarkedBytes there = MarkedBytes.after(part.offset(), lacking);
                export = export.withContext(MetaContext.replication(there));
            }
            daemon.list(export.name(), edge, export);
            exports.add(export);
        }
        this.uris = urisAt(address);
        this.server = NbdServer.start(
                new Offered(Exports.of(exports.toArray(Export[]::new)), serves), tls.serverOptions(address));
    }

    /// A client that is refused tries again, where one that got an I/O error would pass it on.
    private record Offered(Exports all, BooleanSupplier serves) implements Exports {
        @Override
        public Answer resolve(String name) {
            return serves.getAsBoolean()
                    ? all.resolve(name)
                    : new Refused("this side of the pair does not lead; attach to the one that does");
        }

        @Override
        public List<Export> list() {
            return all.list();
        }
    }

    private static Export export(PairNodes nodes, PairNodes.Part part, Gate edge) throws BlockException {
        String name = part.disk().name();
        return name.isEmpty()
                ? new Export(nodes.pair(), edge)
                : new Export(
                        name, RawDevice.window(edge, part.offset(), part.edge().size()));
    }

    /// Accepts clients.
    public void listen(Address address) throws IOException {
        uris = urisAt(server.listen(address));
    }

    private List<NbdUri> urisAt(Address address) {
        return exports.stream()
                .map(export -> new NbdUri(address, export.name(), tls.uri(address)))
                .toList();
    }

    /// Where each disk is, with the port that was taken.
    public List<NbdUri> uris() {
        return uris;
    }

    /// What a status tells of the disks.
    public List<Status.Disk> disks() {
        List<NbdUri> told = uris;
        return IntStream.range(0, told.size())
                .mapToObj(index -> disk(parts.get(index), told.get(index)))
                .toList();
    }

    private static Status.Disk disk(PairNodes.Part part, NbdUri uri) {
        String file = part.disk().image();
        return new Status.Disk(uri.export(), file, part.edge().size(), uri.format(), part.offset());
    }

    /// Ends all connections.
    ///
    /// @param refusal fails the requests that wait at the edge. Their clients have gone by then: an
    ///     error would be a lie
    public void close(Runnable refusal) {
        server.hangUp();
        refusal.run();
        server.closeNow();
    }
}
