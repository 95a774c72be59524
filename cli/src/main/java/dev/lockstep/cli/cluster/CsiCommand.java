package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cluster.mount.CsiDriver;
import dev.lockstep.cluster.mount.MountHost;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ServiceLoader;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep csi`.
@Command(
        name = "csi",
        description = {
            "Provide persistent volumes to Kubernetes and Nomad.",
            "",
            "Serves the identity, controller and node services of the Container Storage Interface. Run it as root on each host of the cluster; it needs the package lockstep-csi. Stopping it does not affect mounted volumes."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep csi --kubelet /var/lib/kubelet",
            "  lockstep csi --endpoint unix:///run/csi.sock"
        })
public final class CsiCommand implements Callable<Integer> {
    @Mixin
    private ClusterOption cluster = new ClusterOption();

    @Option(
            names = "--endpoint",
            paramLabel = "unix://PATH",
            description =
                    "The socket to listen on. The default is $CSI_ENDPOINT, or with --kubelet, DIR/plugins/csi.lockstep.dev/csi.sock.")
    private @Nullable String endpoint = System.getenv("CSI_ENDPOINT");

    @Option(
            names = "--kubelet",
            paramLabel = "DIR",
            description = "Register with the kubelet that has this root directory.")
    private @Nullable Path kubelet;

    @Override
    public Integer call() throws IOException, InterruptedException {
        Path socket = socket().toAbsolutePath();
        CsiDriver driver = ServiceLoader.load(CsiDriver.class)
                .findFirst()
                .orElseThrow(() -> new IOException("the driver is not installed; install the package lockstep-csi"));
        MountHost host = MountCommands.host(cluster);
        return ServerProcess.run(
                "lockstep csi",
                () -> new ServerProcess.Server(
                        "unix://" + socket, new CountDownLatch(1)::await, driver.start(host, socket, kubelet)::close));
    }

    private Path socket() {
        if (endpoint == null) {
            if (kubelet == null) {
                throw new UsageError("pass --endpoint or --kubelet, or set CSI_ENDPOINT");
            }
            return kubelet.resolve("plugins/csi.lockstep.dev/csi.sock");
        }
        String path = endpoint.replaceFirst("^unix:(//)?", "");
        if (path.isEmpty() || path.contains("://")) {
            throw new UsageError(
                    "the endpoint %s is not a Unix socket; write it like unix:///run/csi.sock".formatted(endpoint));
        }
        return Path.of(path);
    }
}
