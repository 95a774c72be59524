package dev.lockstep.it.vm;

import static org.awaitility.Awaitility.await;

import dev.lockstep.it.Link;
import java.io.ByteArrayOutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Stops the traffic to a secondary's monitor at an exact point of the next checkpoint, and runs an action.
/// It needs a pair without TLS.
final class CheckpointTrap implements Supplier<Link.Tap> {
    /// A point of a checkpoint.
    enum Point {
        /// The primary has sent its request for the next checkpoint, and the secondary has not received it.
        BETWEEN_CHECKPOINTS,
        /// The secondary has the request for the checkpoint of the disks, and a part of the dirty pages.
        DURING_RAM,
        /// The secondary has the request for the checkpoint of the disks, and all but the last byte of the memory.
        BEFORE_LAST_BYTE,
        /// The secondary has the whole memory, and not the request for the checkpoint of the disks.
        BEFORE_DISK_REQUEST,
        /// The secondary has committed, and the primary does not know.
        AFTER_COMMIT
    }

    // QEMU's COLO messages.
    private static final byte[] REQUEST = {0, 0, 0, 1};
    static final byte[] REPLY = {0, 0, 0, 2};
    private static final int SIZE = 4;
    private static final int RECEIVED = 5;

    private static final int PARTIAL_RAM_BYTES = 10_000;
    private static final byte[] NOTHING = {};

    /// Guarded by `this`, as are the other fields.
    private @Nullable Point armed;

    /// The primary's part of the trapped checkpoint so far; null before the secondary's reply.
    private @Nullable ByteArrayOutputStream memory;

    private boolean memoryReached;
    private boolean requestSeen;
    private boolean sprung;

    /// Waits for the point, and then runs the action on this thread. Traffic flows again when it has returned.
    void spring(Point point, Runnable atThePoint) {
        spring(point, () -> {}, atThePoint);
    }

    /// Runs a trigger that causes a checkpoint, waits for the point, and then runs the action on this thread.
    void spring(Point point, Runnable trigger, Runnable atThePoint) {
        synchronized (this) {
            armed = point;
            memory = null;
            memoryReached = false;
            requestSeen = false;
        }
        trigger.run();
        await().atMost(VmHost.TIMEOUT).pollInterval(Duration.ofMillis(10)).until(this::isSprung);
        atThePoint.run();
        synchronized (this) {
            armed = null;
            sprung = false;
        }
    }

    private synchronized boolean isSprung() {
        return sprung;
    }

    @Override
    public Link.Tap get() {
        AtomicBoolean stream = new AtomicBoolean();
        AtomicBoolean stopped = new AtomicBoolean();
        return (toTarget, data) -> {
            String start = new String(data, 0, Math.min(data.length, 300), StandardCharsets.ISO_8859_1);
            stream.compareAndSet(false, start.contains("\"vm-stream\""));
            byte[] relayed =
                    stopped.get() ? NOTHING : relay(stream.get(), toTarget, data, start.contains("\"with-memory\""));
            // A connection that has lost bytes stays silent.
            stopped.compareAndSet(false, relayed.length < data.length);
            return relayed;
        };
    }

    private synchronized byte[] relay(boolean stream, boolean toTarget, byte[] data, boolean diskRequest) {
        if (armed == null) {
            return data;
        }
        byte[] relayed = data;
        if (memory == null) {
            if (stream && toTarget && armed == Point.BETWEEN_CHECKPOINTS && Arrays.equals(data, REQUEST)) {
                sprung = true;
                return NOTHING;
            }
            if (stream && !toTarget && Arrays.equals(data, REPLY)) {
                memory = armed == Point.BETWEEN_CHECKPOINTS ? null : new ByteArrayOutputStream();
            }
        } else if (stream && toTarget) {
            relayed = relayMemory(memory, data);
        } else if (stream && ByteBuffer.wrap(data).getInt() == RECEIVED) {
            sprung = true;
            return NOTHING;
        } else if (diskRequest) {
            requestSeen = true;
            relayed = armed == Point.BEFORE_DISK_REQUEST ? NOTHING : data;
        }
        sprung |= memoryReached && requestSeen;
        return relayed;
    }

    private byte[] relayMemory(ByteArrayOutputStream sent, byte[] data) {
        int before = sent.size();
        sent.writeBytes(data);
        if (armed == Point.DURING_RAM && sent.size() > PARTIAL_RAM_BYTES) {
            memoryReached = true;
            return Arrays.copyOf(data, PARTIAL_RAM_BYTES - before);
        }
        if (armed != Point.AFTER_COMMIT && isComplete(ByteBuffer.wrap(sent.toByteArray()))) {
            memoryReached = true;
            return armed == Point.BEFORE_LAST_BYTE ? Arrays.copyOf(data, data.length - 1) : data;
        }
        return data;
    }

    /// Whether the bytes end with the message `VMSTATE_SIZE`, a size, and a device state of that size.
    private static boolean isComplete(ByteBuffer sent) {
        for (int size = 1000, at = sent.limit() - size - 12; at >= 0; size++, at--) {
            if (sent.getInt(at) == SIZE && sent.getLong(at + Integer.BYTES) == size) {
                return true;
            }
        }
        return false;
    }
}
