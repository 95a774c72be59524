package dev.lockstep.cluster.mount;

import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The service that the module `csi` provides to the program, which does not contain gRPC.
public interface CsiDriver {
    /// Starts the driver, and returns when it listens.
    ///
    /// @param kubelet the root directory of the kubelet with which it registers; null for none
    Closeable start(MountHost host, Path socket, @Nullable Path kubelet) throws IOException, InterruptedException;
}
