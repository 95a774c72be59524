package dev.lockstep.it.mount;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.MessageLite;
import dev.lockstep.csi.Driver;
import dev.lockstep.csi.Rpc;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.csi.wire.Csi.VolumeCapability.Mode;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.cluster.ProcessCluster;
import io.grpc.CallOptions;
import io.grpc.ManagedChannel;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.EnumSet;
import java.util.concurrent.TimeUnit;

/// An `it/rigs/sandbox` with the mount server of one host, and a client of its CSI driver.
final class CsiNode implements AutoCloseable {
    static final Csi.Empty EMPTY = Csi.Empty.getDefaultInstance();
    static final Csi.VolumeCapability FILES = capability(Mode.SINGLE_NODE_MULTI_WRITER, "");
    static final Csi.VolumeCapability BLOCK = FILES.toBuilder().setBlock(EMPTY).build();

    private static final Duration LIMIT = Duration.ofMinutes(8);
    private static final String RIG = Lockstep.ROOT.resolve("it/rigs/sandbox").toString();

    final String name;
    final Path directory;
    private final Process sandbox;
    private final Driver channels = new Driver();

    /// The driver's socket, which the sandbox has under /var/lib.
    private final Path socket;

    CsiNode(Path parent, ProcessCluster cluster, String name) throws IOException {
        this.name = name;
        directory = Files.createDirectories(parent.resolve("node-" + name));
        socket = Files.createSymbolicLink(
                directory.resolve("csi"), directory.resolve("lib/kubelet/plugins/csi.lockstep.dev/csi.sock"));
        Files.writeString(
                directory.resolve("environment"), "LOCKSTEP_CONFIG_DIR=%s\n".formatted(cluster.file(name, "")));
        sandbox = new ProcessBuilder(RIG, directory.toString(), "up")
                .redirectError(directory.resolve("errors").toFile())
                .start();
        assertEquals("ready: " + directory, sandbox.inputReader().readLine());
        startMountServer();
    }

    /// Starts a cluster of one host, and returns the command that joins it.
    static String startFirstHost(ProcessCluster cluster) throws IOException {
        return ProcessCluster.joinCommand(cluster.add(
                "alpha", "init --etcd-hosts %s:%d".formatted(cluster.address("alpha"), ProcessCluster.ETCD_PORT)));
    }

    /// Adds the second and the third host.
    static void addHosts(ProcessCluster cluster, String join) throws IOException {
        cluster.add("bravo", join);
        cluster.add("charlie", join);
        cluster.awaitHealthy("alpha", 3);
    }

    static Csi.VolumeCapability capability(Mode mode, String fileSystem) {
        return Csi.VolumeCapability.newBuilder()
                .setMount(Csi.VolumeCapability.MountVolume.newBuilder().setFsType(fileSystem))
                .setAccessMode(Csi.VolumeCapability.AccessMode.newBuilder().setMode(mode))
                .build();
    }

    static Csi.CreateVolumeRequest.Builder volume(String name, long mebibytes, Csi.VolumeCapability capability) {
        return Csi.CreateVolumeRequest.newBuilder()
                .setName(name)
                .setCapacityRange(Csi.CapacityRange.newBuilder().setRequiredBytes(mebibytes << 20))
                .addVolumeCapabilities(capability);
    }

    private void start(String log, String arguments) {
        run(": >log/%1$s; lockstep %2$s &>>log/%1$s & echo $! >%1$s.pid; await 'grep ^ready: log/%1$s'"
                .formatted(log, arguments));
    }

    void startDriver() {
        start("csi", "csi --kubelet /var/lib/kubelet");
    }

    void killDriver() {
        end("csi", "KILL");
    }

    void startMountServer() {
        start("mounts", "cluster serve-mounts");
    }

    void stopMountServer() {
        end("mounts", "TERM");
    }

    void killMountServer() {
        end("mounts", "KILL");
    }

    private void end(String log, String signal) {
        run("pid=$(<%s.pid); kill -%s $pid; await '! grep -s State:.[^Z] /proc/$pid/task/*/status | grep State'"
                .formatted(log, signal));
    }

    Peer.Result attempt(String commands) {
        return Peer.run(new ProcessBuilder(RIG, directory.toString(), "run", commands), LIMIT);
    }

    String run(String commands) {
        return attempt(commands).expectSuccess().output().strip();
    }

    /// Returns the ends of all logs.
    String logs() {
        return attempt("find log -maxdepth 1 -type f -exec tail -n 25 {} + | cut -c-400")
                .output();
    }

    /// Sends one call.
    ///
    /// @param method as in `Controller/CreateVolume`
    <R extends MessageLite> R send(String method, MessageLite.Builder request, R response) {
        ManagedChannel channel = channels.connect(socket);
        try {
            return ClientCalls.blockingUnaryCall(
                    channel,
                    Rpc.method("csi.v1." + method, request.build(), response),
                    CallOptions.DEFAULT.withDeadlineAfter(LIMIT),
                    request.build());
        } finally {
            channel.shutdownNow();
        }
    }

    /// Sends a call twice, because each must be idempotent. As an orchestrator does, it repeats one that is pending.
    <R extends MessageLite> R call(String method, MessageLite.Builder request, R response) {
        R first = sendUntilDone(method, request, response);
        assertEquals(first, send(method, request, response), method);
        return first;
    }

    <R extends MessageLite> R sendUntilDone(String method, MessageLite.Builder request, R response) {
        for (int attempt = 1; ; attempt++) {
            try {
                return send(method, request, response);
            } catch (StatusRuntimeException e) {
                if (attempt == 4
                        || !EnumSet.of(Status.Code.ABORTED, Status.Code.UNAVAILABLE)
                                .contains(e.getStatus().getCode())) {
                    throw e;
                }
            }
        }
    }

    void call(String method, MessageLite.Builder request) {
        Csi.Empty _ = call(method, request, EMPTY);
    }

    String create(Csi.CreateVolumeRequest.Builder request) {
        return call("Controller/CreateVolume", request, Csi.VolumeEntry.getDefaultInstance())
                .getVolume()
                .getVolumeId();
    }

    Csi.ClaimRequest.Builder claim(String id) {
        return Csi.ClaimRequest.newBuilder().setVolumeId(id).setNodeId(name).setVolumeCapability(FILES);
    }

    @Override
    public void close() throws IOException {
        sandbox.getOutputStream().close();
        try {
            if (!sandbox.waitFor(1, TimeUnit.MINUTES)) {
                sandbox.destroyForcibly();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
