package dev.lockstep.export.vhost;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.UnixSocket;
import java.io.EOFException;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.lang.invoke.VarHandle;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.function.IntConsumer;
import org.jspecify.annotations.Nullable;

/// A vhost-user front end and a virtio-blk driver that can also misbehave. As in QEMU, the guest's memory and the
/// in-flight area survive a reconnect. The memory has two adjacent regions, and guest addresses are its offsets.
public final class TestFrontEnd implements AutoCloseable {
    /// The resource lock of all tests with a front end, some of which count the mappings and threads of the process.
    public static final String SHARED_MEMORY = "vhost-user";

    public static final int IN = 0;
    public static final int OUT = 1;
    public static final int FLUSH = 4;
    public static final int OK = 0;
    public static final int IOERR = 1;

    static final int MEMORY_BYTES = 16 << 20;
    static final int REGION_BYTES = MEMORY_BYTES / 2;
    static final int RING_SIZE = 64;
    static final int NEXT = 1;
    static final int WRITE = 2;
    static final int INDIRECT = 4;
    static final long EVENT_INDEX = 1L << 29;
    static final long LOG_ALL = 1L << 26;

    static final long FRONT_END_ADDRESS = 0x7f0000000000L;
    private static final int HEAP = 1 << 20;

    final Descriptor memoryFile = SharedMemory.createFile(MEMORY_BYTES);
    private final SharedMemory mapping = SharedMemory.map(memoryFile, 0, MEMORY_BYTES);
    final MemorySegment memory = mapping.bytes();
    final List<Ring> rings = List.of(new Ring(0), new Ring(1));

    /// The features that the driver does not accept.
    long declined = LOG_ALL;

    private @Nullable UnixSocket socket;
    private @Nullable UnixSocket backChannel;
    private @Nullable Descriptor inflight;
    private long inflightBytes;
    private long free = HEAP;

    public TestFrontEnd() throws IOException {}

    /// Connects without sending a message.
    void open(Path path) throws IOException {
        disconnect();
        socket = UnixSocket.connect(path);
    }

    /// Connects and starts the queues. Requests that are in the rings stay there.
    public void connect(Path path) throws IOException {
        open(path);
        setFeatures();
        Descriptor[] ends = UnixSocket.pair();
        backChannel = new UnixSocket(ends[0]);
        try (Descriptor theirs = ends[1]) {
            set(21, longs(), theirs);
        }
        if (inflight == null) {
            send(31, 1, longs(0, 0, rings.size() | 16L << 16));
            inflightBytes = receive(number -> inflight = new Descriptor(number)).getLong();
        }
        set(32, longs(inflightBytes, 0, rings.size() | 16L << 16), Objects.requireNonNull(inflight));
        for (long start = 0; start < MEMORY_BYTES; start += REGION_BYTES) {
            addRegion(start, REGION_BYTES);
        }
        long queues = get(17, longs()).getLong();
        for (Ring ring : rings.subList(0, (int) Math.min(queues, rings.size()))) {
            ring.start();
        }
    }

    void addRegion(long start, long bytes) throws IOException {
        set(37, longs(0, start, bytes, FRONT_END_ADDRESS + start, start), memoryFile);
    }

    void removeRegion(long start, long bytes) throws IOException {
        set(38, longs(0, start, bytes, FRONT_END_ADDRESS + start, 0));
    }

    /// Replaces the regions in one message, as cloud-hypervisor does. The last region takes the remainder.
    void setMemoryTable(int regions) throws IOException {
        ByteBuffer table = Message.allocate(8 + 32 * regions).putLong(regions);
        long bytes = MEMORY_BYTES / regions & -4096;
        for (int index = regions - 1; index >= 0; index--) {
            long start = index * bytes;
            table.put(longs(
                    start, index == regions - 1 ? MEMORY_BYTES - start : bytes, FRONT_END_ADDRESS + start, start));
        }
        set(5, table.flip(), Collections.nCopies(regions, memoryFile).toArray(Descriptor[]::new));
    }

    void setFeatures() throws IOException {
        set(2, longs(get(1, longs()).getLong() & ~declined));
    }

    public void disconnect() {
        if (socket != null) {
            socket.close();
        }
        if (backChannel != null) {
            backChannel.close();
        }
    }

    /// Disconnects, forgets the in-flight area and clears the rings' flags, as a reboot of the guest does.
    public void reset() {
        leaveHost();
        rings.forEach(ring -> memory.set(JAVA_SHORT, ring.used, (short) 0));
    }

    /// Stops the queues and disconnects, as the end of a migration does. The next connection is the destination's.
    public void migrate() throws IOException {
        for (Ring ring : rings) {
            int _ = ring.stop();
        }
        leaveHost();
    }

    /// Disconnects without stopping the queues, as a migration does while the server is down. The rings stay as a
    /// killed server would leave them.
    public void migrateWithoutServer() {
        leaveHost();
    }

    private void leaveHost() {
        disconnect();
        if (inflight != null) {
            inflight.close();
            inflight = null;
        }
    }

    /// Returns a copy of the in-flight area, which is what a killed server would leave.
    public byte[] saveInflightArea() throws IOException {
        try (SharedMemory area = SharedMemory.map(Objects.requireNonNull(inflight), 0, inflightBytes)) {
            return area.bytes().toArray(JAVA_BYTE);
        }
    }

    /// Makes the next connection pass an in-flight area with these contents.
    public void restoreInflightArea(byte[] saved) throws IOException {
        leaveHost();
        inflight = SharedMemory.createFile(inflightBytes);
        try (SharedMemory area = SharedMemory.map(inflight, 0, inflightBytes)) {
            area.bytes().copyFrom(MemorySegment.ofArray(saved));
        }
    }

    /// Returns the size of the disk in bytes.
    public long capacity() throws IOException {
        return capacity(0);
    }

    /// Returns the size of the disk, from a request for the configuration at an offset.
    long capacity(int offset) throws IOException {
        return 512
                * get(24, Message.allocate(12 + 60).putInt(0, offset).putInt(4, 60))
                        .getLong(12);
    }

    /// Waits for the announcement that the configuration has changed.
    public void awaitConfigChange() throws IOException {
        assertEquals(2, read(Objects.requireNonNull(backChannel), 12, _ -> {}).getInt());
    }

    /// Writes 4 KiB of one value on the first queue, and returns the status.
    public int write(long offset, int value) {
        Request request = request(OUT, offset, 4096);
        request.data().fill((byte) value);
        return rings.getFirst().run(request);
    }

    /// Reads 4 KiB on the first queue, and returns the first byte, or -1 if the request fails.
    public int read(long offset) {
        Request request = request(IN, offset, 4096);
        return rings.getFirst().run(request) == OK ? request.data().get(JAVA_BYTE, 0) : -1;
    }

    /// Flushes on the first queue, and returns the status.
    public int flush() {
        return rings.getFirst().run(request(FLUSH, 0, 0));
    }

    static ByteBuffer longs(long... values) {
        ByteBuffer buffer = Message.allocate(values.length * Long.BYTES);
        buffer.asLongBuffer().put(values);
        return buffer;
    }

    void send(int type, int flags, ByteBuffer payload, Descriptor... passed) throws IOException {
        sendRaw(
                Message.allocate(12 + payload.remaining())
                        .putInt(type)
                        .putInt(flags)
                        .putInt(payload.remaining())
                        .put(payload)
                        .flip(),
                passed);
    }

    void sendRaw(ByteBuffer bytes, Descriptor... passed) throws IOException {
        int _ = Objects.requireNonNull(socket).write(bytes, passed);
    }

    /// Sends a message, and waits for its positive acknowledgement.
    void set(int type, ByteBuffer payload, Descriptor... passed) throws IOException {
        assertEquals(0, get(type, payload, passed).getLong(), "the result of message " + type);
    }

    ByteBuffer get(int type, ByteBuffer payload, Descriptor... passed) throws IOException {
        send(type, 1 | 8, payload, passed);
        return receive(number -> new Descriptor(number).close());
    }

    private ByteBuffer receive(IntConsumer descriptors) throws IOException {
        UnixSocket from = Objects.requireNonNull(socket);
        return read(from, read(from, 12, descriptors).getInt(8), descriptors);
    }

    private static ByteBuffer read(UnixSocket from, int bytes, IntConsumer descriptors) throws IOException {
        ByteBuffer buffer = Message.allocate(bytes);
        while (buffer.hasRemaining()) {
            if (from.read(buffer, descriptors) < 0) {
                throw new EOFException();
            }
        }
        return buffer.flip();
    }

    /// Returns the address of guest memory that has not been used for a while.
    long allocate(long bytes) {
        if (free + bytes > MEMORY_BYTES) {
            free = HEAP;
        }
        long address = free;
        free += (bytes + 15) & -16;
        return address;
    }

    Request request(int type, long offset, int bytes) {
        Request request = new Request(type, allocate(16), allocate(bytes), bytes, allocate(1));
        memory.set(JAVA_INT, request.header, type);
        memory.set(JAVA_LONG, request.header + 8, offset / 512);
        memory.set(JAVA_BYTE, request.status, (byte) -1);
        return request;
    }

    void describe(long table, int index, long address, long bytes, int flags, int next) {
        long at = table + 16L * index;
        memory.set(JAVA_LONG, at, address);
        memory.set(JAVA_INT, at + 8, (int) bytes);
        memory.set(JAVA_SHORT, at + 12, (short) flags);
        memory.set(JAVA_SHORT, at + 14, (short) next);
    }

    /// The guest addresses of a request's parts.
    final class Request {
        final int type;
        final long header;
        final long address;
        final int bytes;
        final long status;

        private Request(int type, long header, long address, int bytes, long status) {
            this.type = type;
            this.header = header;
            this.address = address;
            this.bytes = bytes;
            this.status = status;
        }

        MemorySegment data() {
            return memory.asSlice(address, bytes);
        }

        int status() {
            return memory.get(JAVA_BYTE, status);
        }
    }

    /// One queue. Each request takes four descriptors, so 16 can be in flight.
    final class Ring {
        final int index;
        final long descriptors;
        final long available;
        final long used;
        final Descriptor kick = Descriptor.eventFd();
        final Descriptor call = Descriptor.eventFd();
        final Descriptor error = Descriptor.eventFd();
        private int submitted;
        private int consumed;

        private Ring(int index) throws IOException {
            this.index = index;
            descriptors = 0x10000L * (index + 1);
            available = descriptors + 0x1000;
            used = descriptors + 0x2000;
        }

        void start() throws IOException {
            set(8, longs(index | (long) RING_SIZE << 32));
            set(10, longs(index | (long) usedIndex() << 32));
            setAddresses(true);
            set(12, longs(index), kick);
            set(13, longs(index), call);
            set(14, longs(index), error);
            set(18, longs(index | 1L << 32));
        }

        void setAddresses(boolean logsUsed) throws IOException {
            long base = FRONT_END_ADDRESS;
            set(9, longs(index | (logsUsed ? 1L << 32 : 0), base + descriptors, base + used, base + available, used));
        }

        /// Stops the queue, and returns the index of its next request.
        int stop() throws IOException {
            return get(11, longs(index)).getInt(4);
        }

        /// Empties a stopped queue.
        void clear() {
            memory.asSlice(descriptors, 0x3000).fill((byte) 0);
            submitted = 0;
            consumed = 0;
            error.clear();
        }

        /// Submits a request with one data buffer, and returns its head.
        int submit(Request request) {
            int head = nextHead();
            describe(descriptors, head, request.header, 16, NEXT, head + (request.bytes == 0 ? 2 : 1));
            describe(descriptors, head + 1, request.address, request.bytes, dataFlags(request), head + 2);
            describe(descriptors, head + 2, request.status, 1, WRITE, 0);
            offer(head);
            return head;
        }

        /// Submits a request through an indirect table, with its data in pieces of at most `pieceBytes`.
        void submitScattered(Request request, int pieceBytes) {
            int count = Math.ceilDiv(request.bytes, pieceBytes) + 2;
            long table = allocate(16L * count);
            describe(table, 0, request.header, 16, NEXT, 1);
            for (int piece = 1, at = 0; at < request.bytes; piece++, at += pieceBytes) {
                int bytes = Math.min(pieceBytes, request.bytes - at);
                describe(table, piece, request.address + at, bytes, dataFlags(request), piece + 1);
            }
            describe(table, count - 1, request.status, 1, WRITE, 0);
            describe(descriptors, nextHead(), table, 16L * count, INDIRECT, 0);
            offer(nextHead());
        }

        private static int dataFlags(Request request) {
            return NEXT | (request.type == IN || request.type == 8 ? WRITE : 0);
        }

        private int nextHead() {
            return 4 * submitted % RING_SIZE;
        }

        /// Makes a head available, and kicks only if the device has asked for it.
        void offer(int head) {
            memory.set(JAVA_SHORT, available + 4 + 2L * (submitted % RING_SIZE), (short) head);
            VarHandle.fullFence();
            memory.set(JAVA_SHORT, available + 2, (short) ++submitted);
            VarHandle.fullFence();
            boolean wanted = (declined & EVENT_INDEX) == 0
                    ? memory.get(JAVA_SHORT, used + 4 + 8L * RING_SIZE) == (short) (submitted - 1)
                    : (memory.get(JAVA_SHORT, used) & 1) == 0;
            if (wanted) {
                kick.signal();
            }
        }

        int usedIndex() {
            VarHandle.fullFence();
            return (char) memory.get(JAVA_SHORT, used + 2);
        }

        /// Waits for an interrupt, and returns the head of the next completed request, or -1 if the queue has failed.
        int awaitCompletion() {
            memory.set(JAVA_SHORT, available + 4 + 2L * RING_SIZE, (short) consumed);
            while (usedIndex() == (char) consumed) {
                if (error.awaitReadable(call)) {
                    return -1;
                }
            }
            return memory.get(JAVA_INT, used + 4 + 8L * (consumed++ % RING_SIZE));
        }

        /// Waits until the queue has failed.
        void awaitFault() {
            while (!error.awaitReadable(call)) {
                Thread.onSpinWait();
            }
        }

        /// Runs a request, and returns its status.
        int run(Request request) {
            assertEquals(submit(request), awaitCompletion());
            return request.status();
        }
    }

    @Override
    public void close() {
        leaveHost();
        List<Descriptor> all = new ArrayList<>(List.of(memoryFile));
        rings.forEach(ring -> all.addAll(List.of(ring.kick, ring.call, ring.error)));
        all.forEach(Descriptor::close);
        mapping.close();
    }
}
