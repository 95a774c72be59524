package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.export.fuse.DiskSpace;
import dev.lockstep.export.fuse.FuseOptions;
import dev.lockstep.export.fuse.FuseServer;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.NbdDriver;
import dev.lockstep.unix.NbdGuard;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Serves disks to this host's kernel: through its NBD driver if it has one, and otherwise as FUSE files behind loop
/// devices. Thread-safe.
final class KernelExports {
    /// An NBD connection keeps its size. The export therefore has this one, and the kernel enforces the real one.
    private static final long NBD_EXPORT_BYTES = 1L << 60;

    /// Bounds the buffers of each device, here and in the host's service.
    private static final int FUSE_REQUEST_BYTES = 256 << 10;

    private static final int GREETING_BYTES = 18;
    private static final int FIXED_NEWSTYLE_WITHOUT_ZEROES = 3;

    private static final DiskSpace FIXED_SPACE = new DiskSpace() {
        @Override
        public void resize(long bytes) throws IOException {
            throw new IOException("run `lockstep volume resize` instead");
        }

        @Override
        public void allocate(long offset, long length) throws IOException {
            throw new IOException("a volume cannot reserve space");
        }

        @Override
        public long allocatedBytes() {
            return -1;
        }
    };

    /// A disk that the kernel has.
    ///
    /// @param gate the root of its export
    /// @param stop ends the export, after the device has been removed
    record Served(DeviceNode node, Gate gate, BooleanSupplier isDisconnected, Task.Action stop) {}

    /// The NBD exports whose handshakes are under way.
    private final Map<String, Export> offered = new ConcurrentHashMap<>();

    /// It has no listener. Null if the kernel has no NBD driver.
    private final @Nullable NbdServer server = !NbdDriver.isAvailable()
            ? null
            : NbdServer.start(
                    new Exports() {
                        @Override
                        public Exports.Answer resolve(String name) {
                            Export export = offered.get(name);
                            return export == null ? Exports.Refused.absent(name) : new Exports.Found(export);
                        }

                        @Override
                        public List<Export> list() {
                            return List.of();
                        }
                    },
                    ServerOptions.DEFAULT.withEventLoops(1));

    /// Creates a device.
    ///
    /// @param file a new path, which FUSE may use
    Served serve(BlockDevice disk, Path file) throws IOException, InterruptedException {
        Served served = server == null ? serveLoop(disk, file) : serveNbd(disk, null);
        served.node().limitDirtyPages(true);
        return served;
    }

    private static Served serveLoop(BlockDevice disk, Path file) throws IOException, InterruptedException {
        Export export = new Export("", disk);
        FuseServer fuse = FuseServer.mount(
                export,
                FIXED_SPACE,
                new FuseOptions(Files.createFile(file), false, FuseOptions.AllowOther.OFF, FUSE_REQUEST_BYTES),
                () -> {});
        try {
            // Without direct I/O, a loop device has one request in flight.
            String output = Programs.run(
                    "losetup",
                    export.readOnly() ? "-rf" : "-f",
                    "--show",
                    "--direct-io=on",
                    "--sector-size=512",
                    file.toString());
            return new Served(
                    DeviceNode.at(output.lines()
                            .filter(it -> it.startsWith("/dev/"))
                            .findFirst()
                            .orElseThrow()),
                    export.root(),
                    () -> false,
                    fuse::close);
        } catch (IOException | InterruptedException | RuntimeException e) {
            fuse.close();
            throw e;
        }
    }

    /// Serves a disk through the NBD driver.
    ///
    /// @param orphan the device on which an earlier process has served it; null for a new device
    Served serveNbd(BlockDevice disk, @Nullable DeviceNode orphan) throws IOException {
        NbdServer nbd = Objects.requireNonNull(server);
        Export export = new Export(Names.randomId(), new FilterDevice(disk) {
            @Override
            public long size() {
                return NBD_EXPORT_BYTES;
            }
        });
        Descriptor[] ends = UnixSocket.pair();
        offered.put(export.name(), export);
        Task<?> connection = Task.run(disk.description(), () -> nbd.serve(ends[0].number()));
        try (Descriptor kernel = ends[1]) {
            int flags = negotiate(new UnixSocket(kernel), export.name());
            int index = orphan == null ? NbdDriver.connect(kernel, disk.size(), flags) : orphan.nbdIndex();
            if (orphan != null) {
                NbdDriver.reconnect(index, kernel);
            }
            NbdGuard guard;
            try {
                guard = NbdDriver.timeOutAtExit(index);
            } catch (IOException e) {
                if (orphan == null) {
                    NbdDriver.disconnect(index);
                }
                throw e;
            }
            return new Served(DeviceNode.at(DeviceNode.NBD + index), export.root(), connection::isDone, () -> {
                guard.close();
                nbd.hangUp(export);
            });
        } finally {
            offered.remove(export.name());
        }
    }

    /// Performs the handshake, which the kernel leaves to its caller, and returns the transmission flags.
    private static int negotiate(UnixSocket socket, String name) throws IOException {
        ByteBuffer _ = receive(socket, GREETING_BYTES);
        ByteBuffer option = ByteBuffer.allocate(3 * Integer.BYTES + Long.BYTES + name.length())
                .putInt(FIXED_NEWSTYLE_WITHOUT_ZEROES)
                .put("IHAVEOPT".getBytes(StandardCharsets.US_ASCII))
                .putInt(NbdProtocol.OPT_EXPORT_NAME)
                .putInt(name.length())
                .put(name.getBytes(StandardCharsets.US_ASCII));
        int _ = socket.write(option.flip());
        return receive(socket, Long.BYTES + Short.BYTES).getChar(Long.BYTES);
    }

    private static ByteBuffer receive(UnixSocket socket, int bytes) throws IOException {
        ByteBuffer buffer = ByteBuffer.allocate(bytes);
        while (buffer.hasRemaining()) {
            if (socket.read(buffer, _ -> {}) < 0) {
                throw new IOException("the NBD handshake for the kernel has failed");
            }
        }
        return buffer;
    }
}
