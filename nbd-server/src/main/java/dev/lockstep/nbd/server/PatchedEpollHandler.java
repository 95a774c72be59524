package dev.lockstep.nbd.server;

import io.netty.channel.IoEvent;
import io.netty.channel.IoHandle;
import io.netty.channel.IoHandler;
import io.netty.channel.IoHandlerContext;
import io.netty.channel.IoOps;
import io.netty.channel.IoRegistration;
import io.netty.channel.SelectStrategy;
import io.netty.channel.epoll.EpollIoHandle;
import io.netty.channel.epoll.EpollIoHandler;
import io.netty.channel.epoll.EpollIoOps;
import io.netty.channel.unix.FileDescriptor;
import io.netty.util.concurrent.ThreadAwareExecutor;
import java.io.IOException;
import java.lang.reflect.Field;
import java.util.concurrent.Executor;

/// Netty's epoll handler, with a workaround for a bug in 4.2.22 that truncates replies and drops requests. Netty
/// removes a socket with no interest operations from the epoll set without recording that, so the next change of
/// interest fails and ends the connection. This affects every client that shuts down its output while replies are
/// due or requests are unread.
///
/// This handler keeps such a socket in the set for error events, each of which is reported once.
final class PatchedEpollHandler implements IoHandler {
    private final IoHandler epoll;
    private volatile Runnable wakeupListener = () -> {};

    /// Runs the handling of each socket's event. Confined to the loop.
    Executor events = Runnable::run;

    PatchedEpollHandler(ThreadAwareExecutor loop, SelectStrategy strategy) {
        epoll = EpollIoHandler.newFactory(0, () -> strategy).newHandler(loop);
    }

    /// Returns the descriptor of the epoll instance, for which Netty has no accessor.
    int descriptor() throws IOException {
        try {
            Field field = EpollIoHandler.class.getDeclaredField("epollFd");
            field.setAccessible(true);
            return ((FileDescriptor) field.get(epoll)).intValue();
        } catch (ReflectiveOperationException | RuntimeException e) {
            throw new IOException("cannot find Netty's epoll instance: " + e, e);
        }
    }

    /// Sets what runs at each [#wakeup].
    void onWakeup(Runnable listener) {
        wakeupListener = listener;
    }

    @Override
    public void initialize() {
        epoll.initialize();
    }

    @Override
    public int run(IoHandlerContext context) {
        return epoll.run(context);
    }

    @Override
    public void prepareToDestroy() {
        epoll.prepareToDestroy();
    }

    @Override
    public void destroy() {
        epoll.destroy();
    }

    @Override
    public IoRegistration register(IoHandle handle) throws Exception {
        return new PersistentRegistration(epoll.register(new Socket((EpollIoHandle) handle)));
    }

    @Override
    public void wakeup() {
        epoll.wakeup();
        wakeupListener.run();
    }

    @Override
    public boolean isCompatible(Class<? extends IoHandle> type) {
        return epoll.isCompatible(type);
    }

    /// Passes the events of a channel through [#events].
    @SuppressWarnings("try") // Netty declares the exception of close.
    private final class Socket implements EpollIoHandle {
        private final EpollIoHandle channel;

        Socket(EpollIoHandle channel) {
            this.channel = channel;
        }

        @Override
        public void handle(IoRegistration registration, IoEvent event) {
            events.execute(() -> {
                if (registration.isValid()) {
                    channel.handle(registration, event);
                }
            });
        }

        @Override
        public FileDescriptor fd() {
            return channel.fd();
        }

        @Override
        public void registered() {
            channel.registered();
        }

        @Override
        public void unregistered() {
            channel.unregistered();
        }

        @Override
        public void close() throws Exception {
            channel.close();
        }
    }

    private record PersistentRegistration(IoRegistration registration) implements IoRegistration {
        @Override
        @SuppressWarnings("TypeParameterUnusedInFormals") // Netty declares it so.
        public <T> T attachment() {
            return registration.attachment();
        }

        @Override
        public long submit(IoOps awaited) {
            return registration.submit(awaited.equals(EpollIoOps.NONE) ? EpollIoOps.EPOLLET : awaited);
        }

        @Override
        public boolean isValid() {
            return registration.isValid();
        }

        @Override
        public boolean cancel() {
            return registration.cancel();
        }
    }
}
