package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;

/// Base class that runs the device contract tests on a remote device. Subclasses provide the server.
abstract class RemoteContract extends BlockDeviceContract {
    @TempDir
    Path directory;

    private @Nullable Served served;

    /// A running server and the options for connecting to it.
    record Served(AutoCloseable server, RemoteOptions options) {
        static Served by(PeerServer server) {
            return new Served(server, server.options().withConnections(2));
        }
    }

    /// Serves `size` zero bytes.
    abstract Served serve(int size) throws Exception;

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        served = serve(contents.length);
        RemoteDevice device = RemoteDevice.open(served.options());
        fill(device, contents);
        return device;
    }

    @Override
    protected @Nullable BlockDevice reopen(BlockDevice device) throws Exception {
        if (served == null) {
            return null;
        }
        device.close();
        return RemoteDevice.open(served.options());
    }

    @AfterEach
    void stopTheServer() throws Exception {
        if (served != null) {
            served.server().close();
        }
    }
}
