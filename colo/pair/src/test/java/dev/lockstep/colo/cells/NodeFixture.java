package dev.lockstep.colo.cells;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.store.StateFiles;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;

/// The two hosts of a pair in one directory, with their stored state and their running nodes.
///
/// The primary's disk is filled with ones and the secondary's with twos, so that a copy can be detected. Buffers
/// left by an earlier process hold a checkpoint filled with threes.
final class NodeFixture {
    static final byte PRIMARY_BYTE = 1;
    static final byte SECONDARY_BYTE = 2;
    static final byte BUFFERED_BYTE = 3;
    private static final int SIZE = 256 << 10;
    private static final int CLUSTER = 64 << 10;
    private static final int SAMPLE = 4096;

    private final Path directory;

    NodeFixture(Path directory) throws IOException {
        this.directory = directory;
        fill("P", PRIMARY_BYTE);
        fill("S", SECONDARY_BYTE);
    }

    void fill(String host, byte value) throws IOException {
        byte[] bytes = new byte[SIZE];
        Arrays.fill(bytes, value);
        Files.write(disk(host), bytes);
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    private Path state(String host) {
        return directory.resolve(host + ".state");
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    /// Writes a state file beside a host's disk.
    void store(String host, Optional<DurableRecord> record) throws IOException {
        if (record.isPresent()) {
            try (StateFile file = StateFiles.open(state(host), Disks.lone(disk(host), null))) {
                StateFiles.store(file, record.get());
            }
        }
    }

    /// Creates leftover durable buffers for the checkpoint of a record.
    void buffer(DurableRecord record) throws IOException {
        Identity identity = record.identity();
        Nonce generation = record.standing() == Standing.FAILING_OVER
                ? identity.ancestors().getFirst()
                : identity.generation();
        MapHeader.Name name = new MapHeader.Name(generation.high(), generation.low(), identity.epoch());
        for (String buffer : List.of("a.active", "a.hidden")) {
            try (FileDevice map = create(buffer + ".map");
                    FileDevice data = create(buffer + ".data")) {
                Gate mapGate = new Gate(map);
                DurableStore.create(mapGate, new Gate(data), MapHeader.create(SIZE, CLUSTER, "", "", "data"));
                DurableStore store = DurableStore.open(mapGate, new Gate(data));
                store.empty(name);
                Gate overlay = new Gate(
                        BufferOverlay.open(buffer, new Gate(new MemoryDevice(SIZE)), store, ByteBudget.unlimited()));
                if (buffer.endsWith("hidden")) {
                    byte[] bytes = new byte[SIZE];
                    Arrays.fill(bytes, BUFFERED_BYTE);
                    overlay.write(0, ByteBuffer.wrap(bytes), WriteFlag.DURABLE);
                }
            }
        }
    }

    private FileDevice create(String name) throws IOException {
        Path buffers = Files.createDirectories(directory.resolve("buffers"));
        return FileDevice.create(FileOptions.of(buffers.resolve(name)), 0);
    }

    /// Returns the byte that fills a host's disk file, or 0 if its bytes differ.
    byte diskHolds(String host) throws IOException {
        byte[] bytes = Files.readAllBytes(disk(host));
        for (byte each : bytes) {
            if (each != bytes[0]) {
                return 0;
            }
        }
        return bytes[0];
    }

    Optional<DurableRecord> stored(String host) throws IOException {
        try (StateFile file = StateFiles.open(state(host), Disks.lone(disk(host), null))) {
            return file.record();
        }
    }

    /// Starts the equivalent of `colo secondary` on a host.
    ReplicaNode secondary(String host, boolean force) throws IOException, InterruptedException {
        return secondary(host, new Buffers.Ram(), force);
    }

    /// Starts a secondary with durable buffers on a host.
    ReplicaNode durableSecondary(String host, boolean force) throws IOException, InterruptedException {
        return secondary(host, new Buffers.Durable(directory.resolve("buffers")), force);
    }

    private ReplicaNode secondary(String host, Buffers buffers, boolean force)
            throws IOException, InterruptedException {
        return ReplicaNode.start(options(host, force)
                .role(Role.SECONDARY)
                .mode(Mode.COLO)
                .buffers(buffers)
                .bufferLimit(1 << 20)
                .listen(socket("target"))
                .export(socket("s.guest"))
                .monitor(socket("s.monitor"))
                .build());
    }

    private NodeOptions.Builder options(String host, boolean force) {
        return NodeOptions.builder("vm1", Disks.lone(disk(host), "raw"))
                .state(state(host))
                .heartbeatTimeout(Duration.ofSeconds(10))
                .onFullBuffers(OnFullBuffers.END)
                .force(force);
    }

    /// Starts the equivalent of `colo primary` on a host. Its peer is the node started by [#secondary], if any.
    ReplicaNode primary(String host, SyncMode sync, boolean force) throws IOException, InterruptedException {
        return ReplicaNode.start(options(host, force)
                .role(Role.PRIMARY)
                .peer(new NbdUri(socket("target"), "vm1"), socket("s.monitor"))
                .export(socket("p.guest"))
                .monitor(socket("p.monitor"))
                .sync(sync)
                .build());
    }

    /// Returns the value at the start of a node's disk, as its guest reads it.
    static byte guestReads(Side node) throws BlockException {
        try (RemoteDevice guest =
                RemoteDevice.open(RemoteOptions.of(node.guestExports().getFirst()))) {
            ByteBuffer bytes = ByteBuffer.allocate(SAMPLE);
            guest.read(0, bytes);
            return bytes.get(0);
        }
    }

    /// Whether the two disks hold the same bytes.
    boolean disksEqual() throws IOException {
        return Files.mismatch(disk("P"), disk("S")) < 0;
    }
}
