package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.simulation.libvirt.DomainText.Drive;
import dev.lockstep.cluster.simulation.libvirt.DomainText.ErrorPolicy;
import dev.lockstep.runtime.Backoff;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A volume as a guest sees it through QEMU's NBD driver and the error policy of its device.
final class FakeDisk implements BlockDevice {
    private interface Request {
        void run(BlockDevice export) throws BlockException;
    }

    private final FakeInstance instance;
    private final Drive drive;
    private final Notifier connected = new Notifier();
    private @Nullable BlockDevice connection;
    private int disconnects;
    private long size;

    /// Until when requests wait for a lost connection.
    private Deadline reconnectEnd = Deadline.after(Duration.ZERO);

    FakeDisk(FakeInstance instance, Drive drive, BlockDevice connection) {
        this.instance = instance;
        this.drive = drive;
        replaceConnection(connection);
    }

    Drive drive() {
        return drive;
    }

    /// Continues on the connection of a new QEMU process.
    void replaceConnection(BlockDevice next) {
        disconnect();
        connection = next;
        size = next.size();
        connected.signal();
    }

    /// Closes the connection, or ends the attempts at one. It does not block.
    void disconnect() {
        disconnects++;
        if (connection != null) {
            instance.daemon().closeLater(connection);
            connection = null;
        }
    }

    /// Flushes for QEMU itself, which needs no running guest and applies no error policy.
    void flushConnection() throws BlockException {
        send(BlockDevice::flush);
    }

    /// Reads a sector, which makes QEMU reconnect.
    void touch() throws IOException {
        send(export -> export.read(0, ByteBuffer.allocate(512)));
    }

    void resize(long bytes) throws IOException {
        if (connection == null || connection.size() < bytes) {
            throw new IOException("unable to execute QEMU command 'block_resize': Cannot grow NBD nodes");
        }
        size = bytes;
    }

    @Override
    public String description() {
        return "the disk %s of %s".formatted(drive.volume(), instance);
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        perform(drive.onRead(), export -> export.read(offset, target.duplicate()));
        target.position(target.limit());
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        perform(drive.onWrite(), export -> export.write(offset, source.duplicate(), flags));
        source.position(source.limit());
    }

    @Override
    public void flush() throws BlockException {
        perform(drive.onWrite(), BlockDevice::flush);
    }

    private void perform(ErrorPolicy policy, Request request) throws BlockException {
        while (true) {
            instance.beginRequest();
            try {
                send(request);
                return;
            } catch (BlockException e) {
                boolean full = e.kind() == Kind.NO_SPACE;
                if (policy == ErrorPolicy.REPORT || (policy == ErrorPolicy.STOP_IF_FULL && !full)) {
                    throw e;
                }
                instance.pauseOnError(e);
            } finally {
                instance.endRequest();
            }
        }
    }

    private void send(Request request) throws BlockException {
        while (true) {
            BlockDevice export = awaitConnection();
            try {
                request.run(export);
                return;
            } catch (BlockException e) {
                if (e.kind() != Kind.GONE) {
                    throw e;
                }
                if (export.equals(connection)) {
                    disconnect();
                    reconnectEnd = Deadline.after(drive.reconnectDelay());
                    if (drive.reconnectDelay().isPositive()) {
                        int own = disconnects;
                        Task<?> _ = Task.run("reconnect", () -> reconnect(own));
                    }
                }
            }
        }
    }

    /// After the reconnect delay, a request fails at once, although the server may be back.
    private BlockDevice awaitConnection() throws BlockException {
        try {
            boolean _ = connection != null || connected.await(() -> connection != null, reconnectEnd.left());
        } catch (InterruptedException e) {
            throw new AssertionError("a thread of QEMU was interrupted", e);
        }
        if (connection == null) {
            throw new BlockException(Kind.GONE, description() + " has lost its connection");
        }
        return connection;
    }

    /// Tries to connect, with QEMU's delays, until that succeeds or the next [#disconnect].
    private void reconnect(int own) throws InterruptedException {
        Backoff backoff = new Backoff(Duration.ofSeconds(1), Duration.ofSeconds(16));
        while (own == disconnects) {
            try {
                FakeDaemon daemon = instance.daemon();
                BlockDevice next = daemon.open(drive);
                if (own == disconnects) {
                    connection = next;
                    connected.signal();
                } else {
                    daemon.closeLater(next);
                }
                return;
            } catch (IOException _) {
                Time.sleep(backoff.next());
            }
        }
    }
}
