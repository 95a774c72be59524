package dev.lockstep.nbd.server;

import dev.lockstep.nbd.KeepAlive;
import io.netty.channel.epoll.EpollSocketChannel;
import io.netty.channel.epoll.EpollTcpInfo;
import io.netty.util.concurrent.Future;
import java.util.concurrent.TimeUnit;

/// Detects that a client's host has died while replies to it are unacknowledged. [KeepAlive] does not cover this
/// case: the kernel retransmits for about 15 minutes instead of probing. A live client that is not reading is
/// unaffected, because its host still responds.
final class HostWatch {
    private static final int INTERVAL_SECONDS = 10;

    /// Matches the detection time of [KeepAlive].
    private static final long SILENT_MILLIS =
            1000L * (KeepAlive.IDLE_SECONDS + KeepAlive.PROBES * KeepAlive.INTERVAL_SECONDS);

    private HostWatch() {}

    /// Runs `lost` on the channel's event loop when the peer's host is found dead.
    static void over(EpollSocketChannel channel, Runnable lost) {
        Future<?> watch = channel.eventLoop()
                .scheduleWithFixedDelay(
                        () -> {
                            if (channel.isOpen() && isLost(channel.tcpInfo())) {
                                lost.run();
                            }
                        },
                        INTERVAL_SECONDS,
                        INTERVAL_SECONDS,
                        TimeUnit.SECONDS);
        channel.closeFuture().addListener(_ -> watch.cancel(false));
    }

    /// A response resets both counts to 0, so more than one means that the last probe was unanswered.
    private static boolean isLost(EpollTcpInfo info) {
        return info.retransmits() + info.probes() > 1
                && Math.min(info.lastAckRecv(), info.lastDataRecv()) >= SILENT_MILLIS;
    }
}
