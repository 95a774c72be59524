package dev.lockstep.nbd.server.transmission;

import io.netty.buffer.ByteBuf;
import io.netty.buffer.ByteBufAllocator;
import io.netty.channel.ChannelConfig;
import io.netty.channel.RecvByteBufAllocator;
import io.netty.util.UncheckedBooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Chooses the buffer that one connection's socket is read into, and the number of reads in a tick.
@SuppressWarnings("deprecation") // Netty deprecates Handle, but its own ExtendedHandle extends it
public final class Receiver implements RecvByteBufAllocator, RecvByteBufAllocator.ExtendedHandle {
    /// The supplier of buffers in the transmission phase.
    public interface Source {
        /// Returns the retained buffer for the next read.
        ByteBuf nextInput();

        /// Whether to read again in this tick after a read that filled its buffer.
        boolean wantsMore();
    }

    /// Enough for the options that clients send in one piece.
    private static final int HANDSHAKE_BYTES = 1 << 10;

    /// Four TLS records, including their headers.
    private static final int TLS_BYTES = (64 << 10) + 1024;

    /// The number of reads in one tick. Decrypting them takes about as long as one turn.
    private static final int TLS_READS_PER_TICK = 4;

    private @Nullable Source source;
    private @Nullable ChannelConfig config;
    private int bytes = HANDSHAKE_BYTES;
    private int readsPerTick = 1;
    private int reads;
    private int attempted;
    private int last;

    public void use(Source newSource) {
        source = newSource;
    }

    /// Reads whole TLS records, which another handler decrypts.
    public void useTls() {
        bytes = TLS_BYTES;
        readsPerTick = TLS_READS_PER_TICK;
    }

    @Override
    public Handle newHandle() {
        return this;
    }

    @Override
    public ByteBuf allocate(ByteBufAllocator allocator) {
        Source current = source;
        return current != null ? current.nextInput() : allocator.ioBuffer(bytes);
    }

    @Override
    public int guess() {
        return bytes;
    }

    @Override
    public void reset(ChannelConfig newConfig) {
        config = newConfig;
        reads = 0;
        last = 0;
        attempted = 0;
    }

    @Override
    public void incMessagesRead(int messages) {}

    @Override
    public void lastBytesRead(int bytes) {
        last = bytes;
        reads++;
    }

    @Override
    public int lastBytesRead() {
        return last;
    }

    @Override
    public void attemptedBytesRead(int bytes) {
        attempted = bytes;
    }

    @Override
    public int attemptedBytesRead() {
        return attempted;
    }

    @Override
    public boolean continueReading() {
        return last > 0 && last == attempted && isWanted();
    }

    private boolean isWanted() {
        Source current = source;
        return current != null ? current.wantsMore() : reads < readsPerTick && config != null && config.isAutoRead();
    }

    @Override
    public boolean continueReading(UncheckedBooleanSupplier maybeMoreData) {
        return continueReading();
    }

    @Override
    public void readComplete() {}
}
