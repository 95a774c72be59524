package dev.lockstep.cli.cluster;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.training.MemoryEtcd;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/// Runs a cluster in this process and in its working directory, to train the AOT cache of the replication servers.
///
/// The hosts run until the process ends. The first one has the control socket `host0.control`.
public final class ClusterRehearsal {
    private static final String HOST = "--name %1$s --pool %1$s --export unix:%1$s.sock --control unix:%1$s.control"
            + " --listen %2$s --monitor %3$s --etcd %4$s --etcd-certificates " + EtcdMember.DIRECTORY
            + " --tls-psk " + KeyRing.FILE;

    private static final String FIRST_HOST = "host0";
    private static final List<String> VOLUMES = List.of("vm0", "vm1", "vm2");
    private static final int VOLUME_BYTES = 1 << 20;
    private static final int BLOCK_BYTES = 4096;
    private static final int LARGE_BYTES = 64 << 10;
    private static final int WRITES_MIN = 32;

    /// The writes to each volume after which C2 has compiled their code. Only then does the cache get its profiles.
    private static final int PROFILED_WRITES = 3000;

    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(200);

    private final List<HostConfig> configs = new ArrayList<>();
    private final List<ClusterService> hosts = new ArrayList<>();

    /// Starts the hosts.
    ///
    /// @param addresses the values of `--listen` and `--monitor` for each of three hosts
    public ClusterRehearsal(List<String> addresses) throws IOException, InterruptedException {
        Path certificates = Path.of(EtcdMember.DIRECTORY).toAbsolutePath();
        new KeyFiles(Path.of(KeyRing.FILE).toAbsolutePath(), certificates, "127.0.0.1", null, null)
                .write(new SetupFiles(), new KeyRing(ClusterKey.generate(), null));
        String etcd = new MemoryEtcd(certificates).url();
        for (int at = 0; at < addresses.size(); at += 2) {
            String options = HOST.formatted("host" + hosts.size(), addresses.get(at), addresses.get(at + 1), etcd);
            HostConfig config = ServeCommand.parse(List.of(options.split(" ", -1)));
            Files.createDirectory(config.pool());
            ClusterSetup.prepare(config);
            configs.add(config);
            hosts.add(ClusterService.start(config));
        }
    }

    /// Takes volumes through their creation, writes, a failover and a resync.
    ///
    /// @param profiled whether the JVM records method profiles
    public void run(boolean profiled) throws IOException, InterruptedException {
        for (ClusterService host : hosts) {
            host.awaitRegistered(TIMEOUT);
        }
        ClusterClient client = hosts.getFirst().client();
        var _ = Task.map(VOLUMES, volume -> client.create(volume, VOLUME_BYTES, hosts.size()));
        awaitSettled(client);
        var _ = Task.map(client.status().volumes(), volume -> {
            write(
                    Objects.requireNonNullElse(volume.primary(), FIRST_HOST),
                    volume.name(),
                    profiled ? PROFILED_WRITES : WRITES_MIN);
            return volume;
        });

        hosts.removeLast().crash();
        for (String volume : VOLUMES) {
            write(FIRST_HOST, volume, WRITES_MIN);
        }
        var _ = client.status();
        hosts.add(ClusterService.start(configs.getLast()));
        awaitSettled(client);
    }

    private static void awaitSettled(ClusterClient client) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        while (!client.status().volumes().stream().allMatch(VolumeStatus::settled)) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException("the volumes are not in sync after %d s".formatted(TIMEOUT.toSeconds()));
            }
        }
    }

    /// Makes durable writes, and some other requests so that the method profiles include them.
    private static void write(String host, String volume, int count) throws IOException {
        NbdUri export = NbdUri.parse("nbd+unix:///%s?socket=%s.sock".formatted(volume, host));
        Deadline deadline = Deadline.after(TIMEOUT);
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
            ByteBuffer data = ByteBuffer.allocateDirect(LARGE_BYTES);
            for (long number = 0; number < count && !deadline.hasPassed(); number++) {
                long offset = number * (LARGE_BYTES + BLOCK_BYTES) % (VOLUME_BYTES - LARGE_BYTES);
                disk.write(offset, data.clear().limit(BLOCK_BYTES).putLong(0, number), WriteFlag.NONE);
                disk.flush();
                if (number % WRITES_MIN == 0) {
                    disk.write(offset, data.clear(), Set.of(WriteFlag.FUA));
                    disk.read(offset, data.clear().limit(BLOCK_BYTES));
                }
            }
        }
    }
}
