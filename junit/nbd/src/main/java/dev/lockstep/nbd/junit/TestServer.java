package dev.lockstep.nbd.junit;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.ReceivedRequest;
import dev.lockstep.nbd.server.InjectedFault;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerFault;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingDeque;
import java.util.concurrent.LinkedBlockingDeque;
import org.jspecify.annotations.Nullable;

/// The NBD server of one test, with its disks. See [NbdServerExtension].
public final class TestServer {
    /// Bounds the memory that a long test uses.
    private static final int REQUESTS_MAX = 1 << 20;

    private final BlockingDeque<ReceivedRequest> requests = new LinkedBlockingDeque<>(REQUESTS_MAX);
    private final NbdServer server;
    private final Map<String, BlockDevice> disks;
    private final boolean forgiving;
    private final @Nullable Path directory;
    private final Address address;

    private TestServer(NbdServer server, Map<String, BlockDevice> disks, boolean forgiving, @Nullable Path directory)
            throws IOException {
        this.server = server;
        this.disks = disks;
        this.forgiving = forgiving;
        this.directory = directory;
        server.observeRequests(request -> {
            while (!requests.offerLast(request)) {
                ReceivedRequest _ = requests.pollFirst();
            }
        });
        this.address =
                server.listen(directory == null ? Address.loopback() : new Address.Unix(directory.resolve("nbd.sock")));
    }

    static TestServer start(NbdServerExtension.Setup setup) throws Exception {
        Map<String, BlockDevice> disks = new LinkedHashMap<>();
        for (Map.Entry<String, NbdServerExtension.Disk> each : setup.disks().entrySet()) {
            disks.put(each.getKey(), each.getValue().open());
        }
        Export[] exports = disks.entrySet().stream()
                .map(each -> new Export(each.getKey(), new Gate(each.getValue())))
                .toArray(Export[]::new);
        NbdServer server = NbdServer.start(Exports.of(exports), ServerOptions.DEFAULT.without(setup.degradations()));
        setup.faults().forEach(server::inject);
        Path directory = setup.unixSocket() ? Files.createTempDirectory("nbd") : null;
        return new TestServer(server, disks, setup.forgiving(), directory);
    }

    /// Returns the URI of the default export. Pass its `toString()` to other programs.
    public NbdUri uri() {
        return uri("");
    }

    /// Returns the URI of an export.
    public NbdUri uri(String export) {
        return new NbdUri(address, export);
    }

    /// Reads an export's disk directly, bypassing the server and its faults.
    public byte[] bytes(String export, long offset, int length) throws BlockException {
        BlockDevice disk = disks.get(export);
        if (disk == null) {
            throw new IllegalArgumentException("there is no export '%s'".formatted(export));
        }
        ByteBuffer bytes = ByteBuffer.allocate(length);
        new Gate(disk).read(offset, bytes);
        return bytes.array();
    }

    /// Reads the default export's disk directly, bypassing the server and its faults.
    public byte[] bytes(long offset, int length) throws BlockException {
        return bytes("", offset, length);
    }

    /// Injects a fault into future requests, in the syntax of [ServerFault#parse].
    public InjectedFault inject(String fault) {
        return server.inject(ServerFault.parse(fault));
    }

    /// Returns the requests of all clients in the order of arrival, including those that were rejected or
    /// hit by a fault. A request is listed before it is answered. Only the last 1,048,576 are kept.
    public List<ReceivedRequest> requests() {
        return List.copyOf(requests);
    }

    /// Returns the [#requests()] with the given command.
    public List<ReceivedRequest> requests(ReceivedRequest.Command command) {
        return requests().stream()
                .filter(request -> request.command() == command)
                .toList();
    }

    /// Empties the list of [#requests()].
    public void clearRequests() {
        requests.clear();
    }

    /// Closes the server and the disks.
    ///
    /// @throws AssertionError if a client violated the protocol
    void finish() throws IOException {
        server.close();
        for (BlockDevice disk : disks.values()) {
            disk.close();
        }
        if (directory != null) {
            Files.delete(directory);
        }
        List<String> complaints = server.complaints();
        if (!forgiving && !complaints.isEmpty()) {
            throw new AssertionError("a client broke the protocol:\n" + String.join("\n", complaints));
        }
    }
}
