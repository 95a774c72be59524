package dev.lockstep.cli.demo;

import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Runs a cluster of four hosts through the loss of one under a client, a corrupted block and a revert, and verifies
/// every byte.
final class ClusterDemo {
    private static final List<String> HOSTS = List.of("alpha", "bravo", "charlie", "delta");
    private static final int SIZE_MIB = 32;
    private static final int BLOCK_BYTES = 4096;
    private static final int ETCD_PORT = 12_379;
    private static final Duration STATE_TIMEOUT = Duration.ofMinutes(2);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// Makes every run use the same data.
    private static final long SEED = 20_261_227L;

    private final DemoStage stage;
    private final String etcd;
    private final Map<String, DemoStage.Server> servers = new HashMap<>();

    /// The first three parts of the hosts' addresses. They differ between demos that run at once.
    private final String network;

    ClusterDemo(DemoStage stage, String etcd) {
        this.stage = stage;
        this.etcd = etcd;
        long pid = ProcessHandle.current().pid();
        this.network = "127.%d.%d.".formatted(1 + (pid >> 8) % 250, pid % 256);
    }

    void run() throws IOException, InterruptedException {
        stage.beginStep("Set up four hosts, each with its own directory and loopback address");
        startHosts();
        VolumeStatus volume;
        try (ClusterClient cluster = connect(HOSTS.getFirst())) {
            await(
                    cluster,
                    "all hosts are online",
                    status -> status.fault() == null
                            && status.hosts().stream()
                                            .filter(ClusterStatus.HostStatus::online)
                                            .count()
                                    == HOSTS.size());
            stage.beginStep("Create two volumes");
            stage.print("by default the cluster waits ten minutes for a host to return; shorten that");
            stage.run("cluster", "set", "--replace-after", "2");
            String _ = stage.runQuietly("volume", "create", "vm1", SIZE_MIB + "M");
            String _ = stage.runQuietly("volume", "create", "vm2", SIZE_MIB + "M", "--replicas", "2");
            await(cluster, "both volumes are in sync", ClusterDemo::isSettled);
            stage.run("volume", "list");
            volume = cluster.volume("vm1");
        }
        String victim = Objects.requireNonNull(volume.primary());
        String spare = HOSTS.stream()
                .filter(host -> !hasReplica(volume, host))
                .findFirst()
                .orElseThrow();
        stage.beginStep("Kill the host of vm1's primary while a client writes");
        use(spare);
        byte[] model = new byte[SIZE_MIB << 20];
        try (ClusterClient cluster = connect(spare);
                DemoClient client = new DemoClient(cluster.volume("vm1").export(), model, new Random(SEED))) {
            stage.print(
                    "a client on %s, which has no replica of vm1, writes: %s".formatted(spare, client.awaitProgress()));
            DemoStage.Server server = Objects.requireNonNull(servers.get(victim));
            stage.print("$ kill -9 %d   # %s, the primary of vm1, is lost".formatted(server.pid(), victim));
            server.kill();
            stage.print("the client continues on the same connection: " + client.awaitProgress());
            await(
                    cluster,
                    "the replicas of %s are rebuilt on other hosts".formatted(victim),
                    status ->
                            isSettled(status) && status.volumes().stream().noneMatch(each -> hasReplica(each, victim)));
            stage.print("the client is still connected: " + client.awaitProgress());
            client.finish();
            stage.print("the client has read all %d MiB back, and they are correct".formatted(SIZE_MIB));
        }
        stage.beginStep("Corrupt a block on the disk of vm1's primary while a client reads it");
        repairBlock(spare, model);

        stage.beginStep("Undo a mistake with a snapshot");
        revertMistake(spare, model);
        stage.beginStep("Check the result");
        String _ = stage.runQuietly("volume", "verify", "vm1");
        stage.print("the replicas of vm1 are identical");
        stage.run("cluster", "status");
        stage.print(
                "done: no request failed, no acknowledged write was lost, and every volume has all its replicas again");
    }

    private void repairBlock(String host, byte[] model) throws IOException, InterruptedException {
        int offset = Arrays.mismatch(model, new byte[model.length]) / BLOCK_BYTES * BLOCK_BYTES;
        byte[] good = Arrays.copyOfRange(model, offset, offset + BLOCK_BYTES);
        try (ClusterClient cluster = connect(host);
                RemoteDevice disk = RemoteDevice.open(
                        RemoteOptions.of(NbdUri.parse(cluster.volume("vm1").export())))) {
            await(cluster, "vm1 is healthy", ClusterDemo::isSettled);
            requireBlock(disk, offset, good);
            VolumeStatus volume = cluster.volume("vm1");
            String primary = Objects.requireNonNull(volume.primary());
            String image = "%s/pool/vm1@%s/disk.raw".formatted(primary, volume.id());
            try (RandomAccessFile file = new RandomAccessFile(stage.file(image).toFile(), "rw")) {
                file.seek(offset);
                file.write(~good[0]);
                stage.print("one byte of %s is inverted, as by a faulty drive".formatted(image));
                requireBlock(disk, offset, good);
                stage.print("the client reads that block, and receives the right data from another replica");
                await(
                        cluster,
                        "the checksum has revealed the damage, and the block is rewritten on " + primary,
                        status -> status.hosts().stream()
                                .anyMatch(it -> it.name().equals(primary) && it.repairedBlocks() > 0));
                file.seek(offset);
                if (file.readByte() != good[0]) {
                    throw new IOException("%s is still corrupt after the repair".formatted(image));
                }
            }
        }
        stage.run("cluster", "events", "--kind", "repair");
    }

    private static void requireBlock(RemoteDevice disk, int offset, byte[] expected) throws IOException {
        ByteBuffer found = ByteBuffer.allocate(expected.length);
        disk.read(offset, found);
        if (!Arrays.equals(expected, found.array())) {
            throw new IOException("the client read wrong data at byte " + offset);
        }
    }

    private void revertMistake(String host, byte[] model) throws IOException, InterruptedException {
        String uri;
        try (ClusterClient cluster = connect(host)) {
            uri = cluster.volume("vm1").export();
        }
        stage.run("snapshot", "create", "vm1@before");
        stage.print("a mistake overwrites the first 8 MiB of vm1");
        String _ = stage.runQuietly("io", "-f", "raw", "-c", "write -P 0xff 0 8M", uri);
        stage.run("snapshot", "list");
        stage.run("snapshot", "revert", "vm1@before");
        ByteBuffer found = ByteBuffer.allocate(model.length);
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            disk.read(0, found);
        }
        if (!Arrays.equals(model, found.array())) {
            throw new IOException("vm1 differs from its snapshot after the revert");
        }
        stage.print("all %d MiB are as they were before the mistake".formatted(SIZE_MIB));
    }

    private void startHosts() throws IOException, InterruptedException {
        String first = HOSTS.getFirst();
        use(first);
        String invitation = stage.runQuietly(
                        "cluster", "init", "--name", first, "--etcd-hosts", address(first) + ":" + ETCD_PORT)
                .lines()
                .map(String::strip)
                .filter(line -> line.startsWith("lockstep cluster join "))
                .findFirst()
                .orElseThrow();
        stage.print("starting %s with the settings that `cluster init` has written".formatted(etcd));
        var _ = stage.launch(List.of(
                "sh",
                "-c",
                "set -a; . \"$1\"; exec \"$0\"",
                etcd,
                stage.file(first + "/cluster.etcd/etcd.env").toString()));
        serve(first);

        try (ClusterClient cluster = connect(first)) {
            await(
                    cluster,
                    "the cluster is founded",
                    status -> status.fault() == null && !status.hosts().isEmpty());
        }
        for (String host : HOSTS.subList(1, HOSTS.size())) {
            use(host);
            String _ = stage.runWithInput(
                    invitation.replaceFirst(".*<<<(\\S+).*", "$1"),
                    Stream.concat(
                                    Stream.of(invitation
                                                    .replaceFirst("<<<\\S+", "")
                                                    .split(" ", -1))
                                            .skip(1),
                                    Stream.of("--name", host, "--address", address(host)))
                            .toArray(String[]::new));
            serve(host);
        }
    }

    private void serve(String host) throws IOException, InterruptedException {
        String config = stage.file(host + "/cluster.host").toString();
        // The hosts share this machine with the commands that are starting.
        servers.put(
                host,
                stage.start("cluster", "serve", "--config", config, "--heartbeat-timeout", "8")
                        .server());
    }

    /// Runs the following commands on a host.
    private void use(String host) {
        stage.export(ServerConfig.DIRECTORY_VARIABLE, stage.file(host).toString());
    }

    private String address(String host) {
        return network + (HOSTS.indexOf(host) + 1);
    }

    private ClusterClient connect(String host) throws IOException, InterruptedException {
        return ClusterClient.connect(new Address.Unix(stage.file(host + "/cluster.mon")), PairTls.NONE);
    }

    private static boolean isSettled(ClusterStatus status) {
        return status.volumes().stream().allMatch(VolumeStatus::settled);
    }

    private static boolean hasReplica(VolumeStatus volume, String host) {
        return volume.members().stream().anyMatch(replica -> replica.host().equals(host));
    }

    /// Waits for a state of the cluster, and prints each change of a volume that is not settled.
    private void await(ClusterClient cluster, String goal, Predicate<ClusterStatus> isReached)
            throws IOException, InterruptedException {
        long deadline = System.nanoTime() + STATE_TIMEOUT.toNanos();
        Map<String, String> printed = new HashMap<>();
        while (true) {
            ClusterStatus status = cluster.status();
            for (VolumeStatus volume : status.volumes()) {
                // Without the percentage, a rebuild takes one line.
                String line = volume.progress().replaceAll(" \\d+ %", "");
                if ((!volume.settled() || printed.containsKey(volume.name()))
                        && !line.equals(printed.put(volume.name(), line))) {
                    stage.print("  " + line);
                }
            }
            if (isReached.test(status)) {
                stage.print(goal);
                return;
            }
            if (System.nanoTime() - deadline > 0) {
                throw new IOException(
                        "timed out waiting until %s: %s".formatted(goal, String.join("; ", status.attention())));
            }
            Thread.sleep(POLL_INTERVAL);
        }
    }
}
