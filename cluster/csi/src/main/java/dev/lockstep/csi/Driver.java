package dev.lockstep.csi;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cluster.mount.CsiDriver;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.qmp.BuildVersion;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.Server;
import io.grpc.ServerServiceDefinition;
import io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.ClientCalls;
import io.netty.channel.ChannelOption;
import io.netty.channel.EventLoopGroup;
import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.epoll.EpollDomainSocketChannel;
import io.netty.channel.epoll.EpollIoHandler;
import io.netty.channel.epoll.EpollServerDomainSocketChannel;
import io.netty.channel.unix.DomainSocketAddress;
import io.netty.util.concurrent.DefaultThreadFactory;
import java.io.Closeable;
import java.io.IOException;
import java.net.ConnectException;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The driver's sockets, its identity service, and its registration with the kubelet.
public final class Driver implements CsiDriver {
    static final String NAME = "csi.lockstep.dev";

    /// Every host reaches every volume. This label keeps workloads off the nodes that are not hosts.
    static final Csi.Topology TOPOLOGY =
            Csi.Topology.newBuilder().putSegments(NAME + "/host", "true").build();

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.csi");
    private static final String IDENTITY = "csi.v1.Identity";
    private static final int CONTROLLER_SERVICE = 1;
    private static final int VOLUME_ACCESSIBILITY_CONSTRAINTS = 2;
    private static final int ONLINE_EXPANSION = 1;

    private final EventLoopGroup loop =
            new MultiThreadIoEventLoopGroup(1, new DefaultThreadFactory("csi", true), EpollIoHandler.newFactory());

    @Override
    public Closeable start(MountHost host, Path socket, @Nullable Path kubelet) throws IOException {
        warmUp(identity(host));
        List<Server> servers = new ArrayList<>();
        Closeable stop = () -> servers.reversed().forEach(Driver::stop);
        try {
            servers.add(listen(socket, identity(host), new Controller(host).service(), new Node(host).service()));
            if (kubelet != null) {
                servers.add(listen(kubelet.resolve("plugins_registry/" + NAME + "-reg.sock"), registration(socket)));
            }
        } catch (IOException e) {
            stop.close();
            throw e;
        }
        return stop;
    }

    /// Removes a server's socket. The callers of the calls that are cut off repeat them.
    private static void stop(Server server) {
        try {
            boolean _ = server.shutdownNow().awaitTermination(1, TimeUnit.SECONDS);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private static ServerServiceDefinition identity(MountHost host) {
        return new Rpc(IDENTITY)
                .answer(
                        "GetPluginInfo",
                        Csi.PluginInfo.newBuilder()
                                .setName(NAME)
                                .setVendorVersion(BuildVersion.VERSION)
                                .build())
                .answer(
                        "GetPluginCapabilities",
                        Rpc.capabilities(CONTROLLER_SERVICE, VOLUME_ACCESSIBILITY_CONSTRAINTS).toBuilder()
                                .addCapabilities(Csi.Capabilities.Capability.newBuilder()
                                        .setVolumeExpansion(Csi.Capabilities.Kind.newBuilder()
                                                .setType(ONLINE_EXPANSION)))
                                .build())
                .serve(
                        "Probe",
                        Rpc.EMPTY,
                        _ -> Csi.ProbeResponse.newBuilder()
                                .setReady(Csi.BoolValue.newBuilder().setValue(isServiceRunning(host)))
                                .build())
                .build();
    }

    private static boolean isServiceRunning(MountHost host) throws InterruptedException {
        try (VolumeClient _ = host.service().run()) {
            return true;
        } catch (IOException e) {
            LOG.warn("the driver is not ready: {}", e.getMessage());
            return false;
        }
    }

    private static ServerServiceDefinition registration(Path socket) {
        return new Rpc("pluginregistration.Registration")
                .answer(
                        "GetInfo",
                        Csi.RegistrationInfo.newBuilder()
                                .setType("CSIPlugin")
                                .setName(NAME)
                                .setEndpoint(socket.toString())
                                .addSupportedVersions("1.0.0")
                                .build())
                .serve("NotifyRegistrationStatus", Csi.RegistrationStatus.getDefaultInstance(), status -> {
                    if (!status.getPluginRegistered()) {
                        LOG.warn("the kubelet has rejected the driver, and tries again: {}", status.getError());
                    }
                    return Rpc.EMPTY;
                })
                .build();
    }

    /// Loads the code of a call. The sidecars of Kubernetes exit if their first call takes more than a second.
    private void warmUp(ServerServiceDefinition identity) throws IOException {
        Path directory = Files.createTempDirectory("lockstep-csi");
        Path socket = directory.resolve("sock");
        Server server = listen(socket, identity);
        ManagedChannel channel = connect(socket);
        try {
            Csi.Empty _ = ClientCalls.blockingUnaryCall(
                    channel, Rpc.method(IDENTITY + "/Probe", Rpc.EMPTY, Rpc.EMPTY), CallOptions.DEFAULT, Rpc.EMPTY);
        } finally {
            channel.shutdownNow();
            stop(server);
            Files.deleteIfExists(socket);
            Files.delete(directory);
        }
    }

    /// Returns a client's channel to a driver.
    public ManagedChannel connect(Path socket) {
        return NettyChannelBuilder.forAddress(new DomainSocketAddress(socket.toString()))
                .eventLoopGroup(loop)
                .channelType(EpollDomainSocketChannel.class, DomainSocketAddress.class)
                .overrideAuthority("localhost")
                .usePlaintext()
                .build();
    }

    /// Only the process's user can connect, because a caller can mount and delete every volume.
    private Server listen(Path socket, ServerServiceDefinition... services) throws IOException {
        Files.createDirectories(Objects.requireNonNull(socket.getParent()));
        requireUnused(socket);
        int mask = Libc.call("umask", 0077);
        try {
            return NettyServerBuilder.forAddress(new DomainSocketAddress(socket.toString()))
                    .channelType(EpollServerDomainSocketChannel.class)
                    .bossEventLoopGroup(loop)
                    .workerEventLoopGroup(loop)
                    .withChildOption(ChannelOption.SO_KEEPALIVE, null)
                    .addServices(List.of(services))
                    .build()
                    .start();
        } finally {
            int _ = Libc.call("umask", mask);
        }
    }

    /// Netty replaces whatever has the path.
    private static void requireUnused(Path socket) throws IOException {
        if (Files.notExists(socket, LinkOption.NOFOLLOW_LINKS)) {
            return;
        }
        if (!Files.readAttributes(socket, BasicFileAttributes.class, LinkOption.NOFOLLOW_LINKS)
                .isOther()) {
            throw new IOException("cannot listen on %s: it is not a socket; choose another path".formatted(socket));
        }
        try (SocketChannel _ = SocketChannel.open(UnixDomainSocketAddress.of(socket))) {
            throw new IOException("cannot listen on %s: another process listens there; stop it".formatted(socket));
        } catch (ConnectException _) {
            // A killed driver has left it behind.
        }
    }
}
