package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.PagePipe;
import io.netty.channel.FileRegion;
import io.netty.util.AbstractReferenceCounted;
import java.io.IOException;
import java.nio.channels.WritableByteChannel;

/// A zero-copy reply of spliced pages, as a Netty file region.
final class ZeroCopyReply extends AbstractReferenceCounted implements FileRegion {
    private final PagePipe pipe;
    private final long length;
    private final int socket;
    private final LoopBuffers loop;

    /// @param loop receives the pipe when the reply is released
    ZeroCopyReply(PagePipe pipe, int socket, LoopBuffers loop) {
        this.pipe = pipe;
        this.length = pipe.held();
        this.socket = socket;
        this.loop = loop;
    }

    /// Transfers as much as the socket accepts now.
    ///
    /// @param target the same socket as a channel; not needed for splicing
    @Override
    public long transferTo(WritableByteChannel target, long position) throws IOException {
        int sent = pipe.sendTo(socket);
        if (sent < 0) {
            throw new IOException("splice to the client: error " + -sent);
        }
        return sent;
    }

    @Override
    public long position() {
        return 0;
    }

    @Override
    public long count() {
        return length;
    }

    @Override
    public long transferred() {
        return length - pipe.held();
    }

    @Override
    @Deprecated
    public long transfered() {
        return length - pipe.held();
    }

    @Override
    public FileRegion retain() {
        super.retain();
        return this;
    }

    @Override
    public FileRegion retain(int increment) {
        super.retain(increment);
        return this;
    }

    @Override
    public FileRegion touch() {
        return this;
    }

    @Override
    public FileRegion touch(Object hint) {
        return this;
    }

    @Override
    protected void deallocate() {
        loop.recycle(pipe);
    }
}
