package dev.lockstep.colo.vm;

import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.qemu.Unsupported;
import java.math.BigDecimal;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// Detects a QEMU or a migration stream that makes no progress. Only the supervisor's thread uses it.
final class Watchdog {
    private final SupervisedNode node;
    private final VmOptions options;
    private final StallTimer qemuTimer = new StallTimer();
    private final StallTimer streamTimer = new StallTimer();
    private final StallTimer checkpointTimer = new StallTimer();

    Watchdog(SupervisedNode node, VmOptions options) {
        this.node = node;
        this.options = options;
    }

    /// Returns whether QEMU has hung for the guest time-out.
    ///
    /// QEMU does not answer while it waits for its disks, or sends or loads memory, so none of those counts.
    ///
    /// @param guest null if there is none, or if the supervisor has suspended it
    boolean isFrozen(@Nullable Guest guest, @Nullable Sender sender, @Nullable Relay relay) {
        long progress = guest == null || node.hasRequests() || (sender != null && sender.isWriting())
                ? System.nanoTime()
                : guest.qemu().answeredNanos() + (relay == null ? 0 : relay.progress());
        return qemuTimer.isStalled(progress, options.guestTimeout());
    }

    /// Closes a stream that the secondary does not read, after which a healthy QEMU answers again. Also closes one
    /// whose checkpoint pauses the guest for longer than the pair's I/O time-out.
    void checkStream(@Nullable Sender stream) throws InterruptedException {
        if (stream == null) {
            return;
        }
        Duration limit = options.guestTimeout().plus(stream.isIdle() ? options.checkpointInterval() : Duration.ZERO);
        if (streamTimer.isStalled(stream.progress(), limit)) {
            stream.close("the migration stream made no progress for %d s".formatted(limit.toSeconds()));
        }
        Duration pauseLimit = Duration.ofNanos(node.state().settings().ioTimeoutNanos());
        if (checkpointTimer.isStalled(stream.sendingSinceNanos(), pauseLimit)) {
            stream.close(new Unsupported(
                    "a checkpoint took longer than --io-timeout (%s s) and was cancelled after %d MiB; use a faster link, or raise --io-timeout to allow longer pauses"
                            .formatted(
                                    BigDecimal.valueOf(pauseLimit.toMillis(), 3)
                                            .stripTrailingZeros()
                                            .toPlainString(),
                                    stream.unfinishedBytes() >> 20)));
        }
    }
}
