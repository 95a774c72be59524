package dev.lockstep.export.vhost;

import dev.lockstep.block.BlockException;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.BufferUnderflowException;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// The connection of one front end. One thread runs [#serve] and then [#close].
final class FrontEnd implements VirtQueue.Device, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.export");

    static final long F_EVENT_INDEX = 1L << 29;
    static final long F_PROTOCOL_FEATURES = 1L << 30;

    private static final long F_LOG_ALL = 1L << 26;
    private static final long F_INDIRECT_DESCRIPTORS = 1L << 28;
    private static final long F_VERSION_1 = 1L << 32;
    private static final long TRANSPORT_FEATURES =
            F_LOG_ALL | F_INDIRECT_DESCRIPTORS | F_EVENT_INDEX | F_PROTOCOL_FEATURES | F_VERSION_1;

    /// `MQ`, `LOG_SHMFD`, `REPLY_ACK`, `BACKEND_REQ`, `CONFIG`, `INFLIGHT_SHMFD` and `CONFIGURE_MEM_SLOTS`.
    private static final long PROTOCOL_FEATURES = 1 | 1 << 1 | 1 << 3 | 1 << 5 | 1 << 9 | 1 << 12 | 1 << 15;

    private static final int GET_FEATURES = 1;
    private static final int SET_FEATURES = 2;
    private static final int SET_OWNER = 3;
    private static final int RESET_OWNER = 4;
    private static final int SET_MEM_TABLE = 5;
    private static final int SET_LOG_BASE = 6;
    private static final int SET_VRING_NUM = 8;
    private static final int SET_VRING_ADDR = 9;
    private static final int SET_VRING_BASE = 10;
    private static final int GET_VRING_BASE = 11;
    private static final int SET_VRING_KICK = 12;
    private static final int SET_VRING_CALL = 13;
    private static final int SET_VRING_ERR = 14;
    private static final int GET_PROTOCOL_FEATURES = 15;
    private static final int SET_PROTOCOL_FEATURES = 16;
    private static final int GET_QUEUE_NUM = 17;
    private static final int SET_VRING_ENABLE = 18;
    private static final int SET_BACKEND_REQ_FD = 21;
    private static final int GET_CONFIG = 24;
    private static final int GET_INFLIGHT_FD = 31;
    private static final int SET_INFLIGHT_FD = 32;
    private static final int GET_MAX_MEM_SLOTS = 36;
    private static final int ADD_MEM_REG = 37;
    private static final int REM_MEM_REG = 38;

    private static final int BACKEND_CONFIG_CHANGE = 2;

    /// Where cloud-hypervisor up to version 50 asks for the start of the configuration space.
    private static final int LEGACY_CONFIG_OFFSET = 0x100;

    /// The bits of the payload that comes with a queue's eventfd.
    private static final int QUEUE_MASK = 0xff;

    private static final int NO_DESCRIPTOR = 0x100;

    private final String name;
    private final UnixSocket socket;
    private final DeviceOptions options;
    private final GuestDisk disk;
    private final GuestMemory memory = new GuestMemory();
    private final AtomicLong heldBytes = new AtomicLong();
    private final List<VirtQueue> queues;

    /// The queues that have not started since the ledger was empty. They may belong to a guest that has migrated here.
    private final BitSet withoutLedger = new BitSet();

    /// Whether the ledger has been begun for a guest that has migrated here.
    private boolean adopted;

    private long features;
    private @Nullable InflightArea inflight;

    /// The channel for messages to the front end.
    private volatile @Nullable UnixSocket backChannel;

    /// The disk's size at the last `GET_CONFIG`. A front end that reconnects does not ask.
    private volatile long reportedBytes = -1;

    /// @param socket closing it ends the connection
    FrontEnd(String name, UnixSocket socket, DiskSession session, DeviceOptions options) {
        this.name = name;
        this.socket = socket;
        this.options = options;
        disk = new GuestDisk(session);
        queues = IntStream.range(0, (int) options.queues())
                .mapToObj(index -> new VirtQueue(this, index))
                .toList();
        withoutLedger.set(0, queues.size());
    }

    /// Answers messages until the connection ends.
    ///
    /// @throws ProtocolViolation if a message is invalid and the front end has not asked for an acknowledgement
    void serve() throws IOException {
        while (true) {
            try (Message message = Message.read(socket)) {
                if (message == null) {
                    return;
                }
                handle(message);
            }
        }
    }

    private void handle(Message message) throws IOException {
        try {
            if (answer(message)) {
                return;
            }
            long result = 0;
            try {
                apply(message);
            } catch (ProtocolViolation e) {
                if (!message.needsReply()) {
                    throw e;
                }
                LOG.warn("{}: rejected message {}: {}", name, message.type(), e.getMessage());
                result = 1;
            }
            resumeAll();
            if (message.needsReply()) {
                reply(message, result);
            }
        } catch (BufferUnderflowException _) {
            throw new ProtocolViolation("message %d is too short".formatted(message.type()));
        }
    }

    /// Handles a message that has a reply of its own. Returns false for any other.
    private boolean answer(Message message) throws IOException {
        switch (message.type()) {
            case GET_FEATURES -> reply(message, offeredFeatures());
            case GET_PROTOCOL_FEATURES -> reply(message, PROTOCOL_FEATURES);
            case GET_QUEUE_NUM -> reply(message, queues.size());
            case GET_MAX_MEM_SLOTS -> reply(message, GuestMemory.REGIONS_MAX);
            case GET_CONFIG -> answerConfig(message);
            case GET_VRING_BASE -> stopQueue(message);
            case GET_INFLIGHT_FD -> createInflightArea(message);
            case SET_LOG_BASE -> setLog(message);
            default -> {
                return false;
            }
        }
        return true;
    }

    /// Handles a message that is at most acknowledged. The queues that it affects remain paused.
    ///
    /// QEMU holds its global lock until the reply, so its messages to a running queue must not wait for the disk.
    private void apply(Message message) throws IOException {
        ByteBuffer payload = message.payload();
        switch (message.type()) {
            case SET_OWNER, SET_PROTOCOL_FEATURES -> {}
            case RESET_OWNER -> queues.forEach(VirtQueue::close);
            case SET_FEATURES -> {
                long next = payload.getLong() & offeredFeatures();
                boolean changesOnlyLogging = ((next ^ features) & ~F_LOG_ALL) == 0;
                queues.forEach(changesOnlyLogging ? VirtQueue::pause : VirtQueue::drain);
                features = next;
                memory.setLogging(has(F_LOG_ALL));
            }
            case SET_MEM_TABLE -> {
                pauseAll();
                memory.removeAll();
                for (int left = (int) payload.getLong(); left > 0; left--) {
                    addRegion(message);
                }
            }
            case ADD_MEM_REG -> {
                pauseAll();
                long _ = payload.getLong();
                addRegion(message);
            }
            case REM_MEM_REG -> {
                pauseAll();
                long _ = payload.getLong();
                memory.remove(payload);
            }
            case SET_VRING_NUM -> paused(payload.getInt()).setSize(payload.getInt());
            case SET_VRING_BASE -> paused(payload.getInt()).setBase(payload.getInt());
            case SET_VRING_ENABLE -> paused(payload.getInt()).setEnabled(payload.getInt() != 0);
            case SET_VRING_ADDR -> paused(payload.getInt()).setAddresses(addresses(payload));
            case SET_VRING_KICK, SET_VRING_CALL, SET_VRING_ERR -> setEventFd(message);
            case SET_INFLIGHT_FD -> setInflightArea(message);
            case SET_BACKEND_REQ_FD -> setBackChannel(new UnixSocket(message.takeDescriptor()));
            default -> throw new ProtocolViolation("message %d is not supported".formatted(message.type()));
        }
    }

    private long offeredFeatures() {
        return TRANSPORT_FEATURES | DeviceOptions.features(disk.export().readOnly());
    }

    private void reply(Message message, long value) throws IOException {
        message.reply(socket, Message.allocate(Long.BYTES).putLong(value));
    }

    private void answerConfig(Message message) throws IOException {
        ByteBuffer payload = message.payload();
        int asked = payload.getInt();
        int offset = asked == LEGACY_CONFIG_OFFSET ? 0 : asked;
        int bytes = payload.getInt();
        int _ = payload.getInt();
        if (offset < 0 || bytes != payload.remaining() || offset > DeviceOptions.CONFIG_BYTES - bytes) {
            message.reply(socket, Message.allocate(0));
            return;
        }
        long diskBytes = disk.export().root().size();
        reportedBytes = diskBytes;
        message.reply(socket, payload.put(options.config(diskBytes).slice(offset, bytes)));
        // A resize since the measurement may have been compared with the previous report.
        announceSize();
    }

    /// Stops a queue, as at the end of a live migration, after which another host may serve the guest.
    private void stopQueue(Message message) throws IOException {
        int index = message.payload().getInt();
        VirtQueue queue = paused(index);
        queue.drain();
        int base = queue.stop(!handOver(has(F_LOG_ALL)));
        message.reply(socket, Message.allocate(2 * Integer.BYTES).putInt(index).putInt(base));
    }

    /// Returns whether another back end would find all of the guest's writes.
    private boolean handOver(boolean migrating) {
        try {
            disk.handOver(migrating);
            return !disk.hasLostWrites();
        } catch (BlockException e) {
            // A volume is closed before its exports are. The ledger keeps the writes as unflushed.
            LOG.atLevel(e.kind() == BlockException.Kind.GONE ? Level.DEBUG : Level.WARN)
                    .log("{}: cannot flush the guest's last writes: {}", name, e.getMessage());
            return false;
        }
    }

    @Override
    public void starting(int index, int base, SplitRing ring) throws ProtocolViolation {
        // After a reset the front end begins at 0, whatever the ring's memory holds.
        if (withoutLedger.get(index) && (char) base == ring.base()) {
            if (ring.needsLedger()) {
                disk.recordLoss();
            } else if (base != 0 && !adopted) {
                adopted = true;
                disk.verify(true);
            }
        }
        withoutLedger.clear(index);
        if (disk.hasLostWrites()) {
            ring.setNeedsLedger(true);
        }
    }

    private void createInflightArea(Message message) throws IOException {
        ByteBuffer payload = message.payload();
        payload.getLong();
        payload.getLong();
        int count = Math.min(payload.getChar(), queues.size());
        try (Descriptor file = InflightArea.create(count)) {
            message.reply(
                    socket, payload.rewind().putLong(InflightArea.bytes(count)).putLong(0), file);
        }
    }

    private void setInflightArea(Message message) throws IOException {
        queues.forEach(VirtQueue::drain);
        long bytes = message.payload().getLong();
        try (Descriptor file = message.takeDescriptor()) {
            InflightArea next = InflightArea.open(file, message.payload().getLong(), bytes);
            disk.useLedger(next.ledger());
            withoutLedger.set(0, queues.size(), !disk.isUsed());
            if (inflight != null) {
                inflight.close();
            }
            inflight = next;
        }
    }

    private void setLog(Message message) throws IOException {
        pauseAll();
        long bytes = message.payload().getLong();
        try (Descriptor file = message.takeDescriptor()) {
            memory.setLog(file, message.payload().getLong(), bytes);
        }
        resumeAll();
        reply(message, 0);
    }

    private void addRegion(Message message) throws IOException {
        try (Descriptor file = message.takeDescriptor()) {
            memory.add(message.payload(), file);
        }
    }

    private static SplitRing.Addresses addresses(ByteBuffer payload) {
        boolean logsUsed = (payload.getInt() & 1) != 0;
        return new SplitRing.Addresses(
                payload.getLong(), payload.getLong(), payload.getLong(), logsUsed, payload.getLong());
    }

    private void setEventFd(Message message) throws IOException {
        long value = message.payload().getLong();
        boolean absent = (value & NO_DESCRIPTOR) != 0;
        if (absent && message.type() == SET_VRING_KICK) {
            throw new ProtocolViolation("a queue without notifications is not supported");
        }
        VirtQueue queue = paused((int) (value & QUEUE_MASK));
        Descriptor eventFd = absent ? null : message.takeEventFd();
        switch (message.type()) {
            case SET_VRING_KICK -> queue.setKick(eventFd);
            case SET_VRING_CALL -> queue.setCall(eventFd);
            default -> queue.setError(eventFd);
        }
    }

    private VirtQueue paused(int index) throws ProtocolViolation {
        if (index < 0 || index >= queues.size()) {
            throw new ProtocolViolation(
                    "queue %d does not exist; the export has num-queues=%d".formatted(index, queues.size()));
        }
        VirtQueue queue = queues.get(index);
        queue.pause();
        return queue;
    }

    private void pauseAll() {
        queues.forEach(VirtQueue::pause);
    }

    private void resumeAll() {
        boolean started = false;
        for (VirtQueue queue : queues) {
            started |= queue.resume();
        }
        if (started) {
            // QEMU ignores the announcement while the device is stopped.
            announceSize();
        }
    }

    private void setBackChannel(@Nullable UnixSocket next) {
        UnixSocket previous = backChannel;
        backChannel = next;
        if (previous != null) {
            previous.close();
        }
    }

    /// Asks the front end to read the configuration if the size has changed. Thread-safe, and does not block.
    void announceSize() {
        UnixSocket channel = backChannel;
        if (channel != null && disk.export().root().size() != reportedBytes) {
            channel.offer(Message.request(BACKEND_CONFIG_CHANGE));
        }
    }

    @Override
    public String name() {
        return name;
    }

    @Override
    public GuestMemory memory() {
        return memory;
    }

    @Override
    public @Nullable InflightArea inflight() {
        return inflight;
    }

    @Override
    public boolean has(long feature) {
        return (features & feature) != 0;
    }

    @Override
    public AtomicLong heldBytes() {
        return heldBytes;
    }

    @Override
    public BlockRequest.Context context(ByteBuffer scratch) {
        return new BlockRequest.Context(disk, options, !has(DeviceOptions.F_FLUSH), scratch);
    }

    @Override
    public boolean isAbandoned() {
        return !socket.isOpen();
    }

    /// Waits for the requests in flight without publishing them, because the front end may have reset the rings.
    @Override
    public void close() {
        socket.close();
        queues.forEach(VirtQueue::close);
        setBackChannel(null);
        try (memory;
                InflightArea _ = inflight) {
            if (!handOver(false)) {
                disk.abandonUnflushed();
            }
        }
    }
}
