package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// An NBD connection to a simulated host. Each request runs on a thread of that host, and one that times out ends the
/// connection. It does not reconnect.
final class SimulatedClient implements BlockDevice {
    private interface Request<T> {
        T run(Gate export) throws BlockException;
    }

    private final String machine;
    private final SimulatedNodes host;
    private final RemoteOptions options;
    private Exports.@Nullable Attachment attachment;
    private Optional<SimulatedVolume> volume = Optional.empty();
    private long size;
    private boolean closed;

    private SimulatedClient(String machine, SimulatedNodes host, RemoteOptions options) {
        this.machine = machine;
        this.host = host;
        this.options = options;
    }

    /// @param isLocal whether the address is the client socket, and not the `listen` address
    static SimulatedClient open(String machine, SimulatedNodes host, RemoteOptions options, boolean isLocal)
            throws IOException {
        SimulatedClient client = new SimulatedClient(machine, host, options);
        Simulator.current().running().onKill(client::close);
        try {
            client.size = host.fabric.call(
                    machine, host, options.connectDeadline(), () -> false, () -> client.attach(isLocal));
            return client;
        } catch (IOException e) {
            client.close();
            throw e;
        }
    }

    private long attach(boolean isLocal) throws BlockException {
        Exports exports = host.exports(options.export(), isLocal);
        Exports.Answer answer = closed ? new Exports.Refused("the client has gone") : exports.resolve(options.export());
        if (answer instanceof Exports.Refused refused) {
            throw new BlockException(Kind.GONE, "%s: %s".formatted(description(), refused.reason()));
        }
        Exports.Attachment attached = exports.attach(((Exports.Found) answer).export(), this::close);
        if (closed) {
            attached.detach().run();
            throw ended();
        }
        attachment = attached;
        volume = exports instanceof SimulatedVolume served ? Optional.of(served) : Optional.empty();
        return attached.root().size();
    }

    private BlockException ended() {
        return new BlockException(Kind.GONE, description() + ": the connection has ended");
    }

    private <T> T request(Request<T> request) throws BlockException {
        Exports.Attachment attached = attachment;
        if (attached == null) {
            throw ended();
        }
        boolean unlimited = options.requestDeadline().isZero()
                || volume.filter(it -> it.supervised).isPresent();
        try {
            return host.fabric.call(
                    machine,
                    host,
                    unlimited ? Time.UNLIMITED : options.requestDeadline(),
                    () -> closed,
                    () -> request.run(attached.root()));
        } catch (IOException e) {
            BlockException error = NodeFabric.blockError(e);
            if (error.kind() == Kind.TIMEOUT || !host.isAlive()) {
                close();
            }
            throw error;
        }
    }

    @Override
    public String description() {
        return "export '%s' of %s".formatted(options.export(), host.name);
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(target.remaining());
        target.put(this.<byte[]>request(export -> {
            export.read(offset, data);
            return data.array();
        }));
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(source.remaining()).put(source).flip();
        boolean _ = request(export -> {
            export.write(offset, data, flags);
            return true;
        });
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        boolean _ = request(export -> {
            export.zero(offset, length, flags);
            return true;
        });
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, length, WriteFlag.NONE);
    }

    @Override
    public void flush() throws BlockException {
        boolean _ = request(export -> {
            export.flush();
            return true;
        });
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return request(export -> export.extents(offset, length));
    }

    /// It does not block.
    @Override
    public void close() {
        Exports.Attachment attached = attachment;
        closed = true;
        attachment = null;
        if (attached != null && volume.isPresent()) {
            attached.detach().run();
        } else if (attached != null) {
            host.start("detach", attached.detach()::run);
        }
        host.fabric.signal();
    }
}
