package dev.lockstep.nbd.client;

import static dev.lockstep.nbd.SiteCommand.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateLayout;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.SiteCommand;
import java.nio.ByteBuffer;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The site of an exported image, on one connection. Its requests are never repeated. Thread-safe.
record RemoteSite(Connections connections, NbdConnection connection) implements ImageSite {
    /// How long a close waits for the server, which also releases the file at the end of the connection.
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(2);

    private static final Duration HEARTBEAT_INTERVAL = Duration.ofSeconds(1);

    /// How long after a heartbeat was sent the file is certainly still this writer's. The server waits three seconds.
    private static final Duration LEASE = Duration.ofMillis(2500);

    @Override
    public Report inspect(boolean syncs) throws BlockException {
        try {
            return SiteCommand.decode(call(SiteCommand.INSPECT, syncs ? 1 : 0));
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.IO, "%s: the server's report has %s".formatted(this, e.getMessage()), e);
        }
    }

    @Override
    public @Nullable BlockDevice readState() throws BlockException {
        return opened(call(SiteCommand.OPEN_READ, 0), true);
    }

    @Override
    public BlockDevice openState(long bytes) throws BlockException {
        return openState(bytes, new SecureRandom().nextInt());
    }

    @Override
    public BlockDevice openState(long bytes, int writer) throws BlockException {
        // The server spares the connections with this token, so it also ends this device's own lost ones.
        long token = ((long) writer << Integer.SIZE) | Integer.toUnsignedLong(new SecureRandom().nextInt());
        for (NbdConnection each : connections.working()) {
            if (each.hasSite && !each.equals(connection)) {
                await(each.startSite(SiteCommand.CLAIM, 0, token, ByteBuffer.allocate(0)));
            }
        }
        ByteBuffer _ = call(SiteCommand.CLAIM, token);
        StateFile file = opened(call(SiteCommand.OPEN_WRITE, bytes), false);
        if (file == null) {
            throw FileErrors.lockConflict(
                    "another server of the quorum is using %s. Stop that server first, or open the quorum read-only and without `repair` or `resync`"
                            .formatted(connection.description()));
        } else if (file.size() < bytes) {
            throw new BlockException(Kind.IO, "%s: the server has not allocated %d bytes".formatted(this, bytes));
        }
        Thread.startVirtualThread(() -> sendHeartbeats(file));
        return file;
    }

    /// Shows the server that the writer is alive, until its file or the connection is closed.
    private void sendHeartbeats(StateFile file) {
        try {
            while (true) {
                long sent = System.nanoTime();
                connection
                        .startSite(SiteCommand.READ, 0, file.base, ByteBuffer.allocate(1))
                        .await();
                file.leaseEndNanos.set(sent + LEASE.toNanos());
                Thread.sleep(HEARTBEAT_INTERVAL);
            }
        } catch (BlockException | InterruptedException _) {
            // The quorum notices that at its next request.
        }
    }

    private @Nullable StateFile opened(ByteBuffer reply, boolean readOnly) throws BlockException {
        int number = reply.getInt();
        long size = Integer.toUnsignedLong(reply.getInt());
        if (size > StateLayout.FILE_BYTES_MAX) {
            throw new BlockException(Kind.IO, "%s: the server reports a file of %d bytes".formatted(this, size));
        }
        return number == 0
                ? null
                : new StateFile(this, (long) number << Integer.SIZE, size, readOnly, new AtomicLong(System.nanoTime()));
    }

    @Override
    public BlockDevice checksumsOf(BlockDevice state) {
        return new Checksums((StateFile) state);
    }

    @Override
    public void deleteState() throws BlockException {
        ByteBuffer _ = call(SiteCommand.DELETE, 0);
    }

    private ByteBuffer call(SiteCommand command, long offset) throws BlockException {
        ByteBuffer reply = ByteBuffer.allocate(command.fixedLength());
        await(connection.startSite(command, 0, offset, reply));
        return reply;
    }

    /// After the loss of its connection, a request waits as long as one for data, and then fails.
    private void await(ClientRequest request) throws BlockException {
        try {
            request.await();
        } catch (BlockException e) {
            if (connections.reconnects() && request.isLost()) {
                NbdConnection _ = connections.await();
            }
            throw e;
        }
    }

    @Override
    public String toString() {
        return "%s (%s)".formatted(connection.description(), LocalSite.SUFFIX);
    }

    /// The checksums in an open state file.
    private record Checksums(StateFile file) implements BlockDevice {
        @Override
        public String description() {
            return file.description();
        }

        @Override
        public long size() {
            return StateLayout.CHECKSUM_BYTES_MAX;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            file.transfer(SiteCommand.READ_CHECKSUMS, 0, offset, SECTOR_BYTES, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            file.transfer(SiteCommand.WRITE_CHECKSUMS, 0, offset, SECTOR_BYTES, source);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            ByteBuffer payload = ByteBuffer.allocate(Long.BYTES).putLong(0, length);
            file.transfer(SiteCommand.ZERO_CHECKSUMS, 0, offset, SECTOR_BYTES, payload);
        }

        @Override
        public void flush() throws BlockException {
            file.flush();
        }
    }

    /// An open state file.
    ///
    /// @param base the file's number, as it stands in the offset of a request
    /// @param leaseEndNanos a value of [System#nanoTime]
    private record StateFile(RemoteSite site, long base, long size, boolean readOnly, AtomicLong leaseEndNanos)
            implements BlockDevice, Lease {
        @Override
        public boolean isHeld() {
            return leaseEndNanos.get() - System.nanoTime() > 0;
        }

        @Override
        public String description() {
            return site.toString();
        }

        @Override
        public Capabilities capabilities() {
            return new Capabilities(readOnly, Support.NATIVE, Support.NONE, Support.NONE, 1, false, 4096, true);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            transfer(SiteCommand.READ, 0, offset, 1, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            transfer(
                    SiteCommand.WRITE, flags.contains(WriteFlag.FUA) ? NbdProtocol.CMD_FLAG_FUA : 0, offset, 1, source);
        }

        /// @param unit the bytes that the command's positions count
        private void transfer(SiteCommand command, int flags, long offset, int unit, ByteBuffer bytes)
                throws BlockException {
            for (long at = offset; bytes.hasRemaining(); ) {
                int step = Math.min(bytes.remaining(), SiteCommand.PAYLOAD_BYTES_MAX);
                site.await(site.connection.startSite(
                        command, flags, base + at / unit, bytes.slice(bytes.position(), step)));
                bytes.position(bytes.position() + step);
                at += step;
            }
        }

        @Override
        public void flush() throws BlockException {
            ByteBuffer _ = site.call(SiteCommand.FLUSH, base);
        }

        @Override
        public void close() {
            // Sending blocks too, if the server does not read.
            Thread closer = Thread.startVirtualThread(() -> {
                try {
                    site.connection
                            .startSite(SiteCommand.CLOSE, 0, base, ByteBuffer.allocate(0))
                            .await();
                } catch (BlockException _) {
                    // The file has been closed with its connection.
                }
            });
            try {
                boolean _ = closer.join(CLOSE_TIMEOUT);
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
