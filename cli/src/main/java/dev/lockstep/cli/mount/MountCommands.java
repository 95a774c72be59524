package dev.lockstep.cli.mount;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.MountServerLink;
import dev.lockstep.cluster.mount.ExportDisk;
import dev.lockstep.cluster.mount.MountCalls;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.mount.MountPoint;
import dev.lockstep.cluster.mount.MountServer;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;

/// `mount`, `unmount`, `map` and `unmap`, and the mount server that executes them.
public final class MountCommands {
    private static final Duration POLL_INTERVAL = Duration.ofSeconds(1);

    private MountCommands() {}

    /// Returns this host, which need not be in a cluster.
    public static MountHost anyHost(ClusterOption cluster) throws IOException {
        if (MountSource.isInCluster(cluster) && cluster.config() != null) {
            return host(cluster);
        }
        Path directory = ServerConfig.directory().toAbsolutePath().normalize();
        Path sockets = directory.equals(ServerConfig.SYSTEM_DIRECTORY) ? SystemServices.SOCKETS : directory;
        return new MountHost("", sockets.resolve("cluster.sock"), cluster::client);
    }

    /// Returns this host of a cluster.
    public static MountHost host(ClusterOption cluster) throws IOException {
        ServerConfig file = cluster.config();
        if (file == null
                || !(cluster.address() instanceof Address.Unix)
                || !(Address.parse(file.require("--export")).absolute() instanceof Address.Unix(Path export))) {
            throw new IOException(
                    "mounts need this host's configuration, with Unix sockets for 'export' and 'control'; run the command on the host itself");
        }
        return new MountHost(file.require("--name"), export, cluster::client);
    }

    /// A command that calls the mount server. It does not need the host's service to be running.
    abstract static class Client implements Callable<Integer> {
        @Mixin
        ClusterOption cluster = new ClusterOption();

        @Option(names = "--json", description = "Print the result as JSON.")
        private boolean json;

        @Spec
        @SuppressWarnings("NullAway.Init")
        private CommandSpec spec;

        final MountSource resolve(String source) throws IOException, InterruptedException {
            return MountSource.of(spec.parent().name(), source, cluster);
        }

        final int print(Object result, String text) {
            System.out.println(json ? RecordJson.value(result).toPrettyString() : text);
            return 0;
        }
    }

    abstract static class Attaching extends Client {
        @Parameters(
                index = "0",
                paramLabel = "SOURCE",
                description =
                        "The name of a quorum, a pair or a volume; VOLUME@SNAPSHOT; or an NBD URI. A snapshot is read-only, and under `volume` a URI is too.")
        String source = "";

        @Option(
                names = "--force",
                description =
                        "Take the disk from another host or an orchestrator. The writes that it has not flushed are lost, and its later ones fail.")
        private boolean force;

        @Option(names = "--wait", description = "First wait until the source is available.")
        private boolean waits;

        final MountCalls.Attachment attach(@Nullable String directory, @Nullable String mkfs, @Nullable String options)
                throws IOException, InterruptedException {
            MountSource resolved = resolve(source);
            MountHost host = anyHost(cluster);
            try (Connection server = host.connect()) {
                if (waits && !MountCalls.isUri(resolved.key())) {
                    await(this::volumeObstacle);
                } else if (waits && host.find(resolved.key()).isEmpty()) {
                    await(() -> exportObstacle(resolved.key()));
                }
                return server.call(
                        MountCalls.ATTACH,
                        new MountCalls.Attach(
                                resolved.key(),
                                directory,
                                mkfs,
                                options,
                                force,
                                false,
                                resolved.writable(),
                                resolved.fenced()));
            } catch (QmpException e) {
                if (resolved.writable() && host.isOutdated()) {
                    throw new IOException(
                            "cannot attach %s: the mount server still runs the previous release; stop the programs that use its mounts, run `systemctl restart lockstep-mounts`, and mount them again"
                                    .formatted(Names.quote(source)),
                            e);
                }
                throw e;
            }
        }

        /// @param check returns what to wait for
        private static void await(Task.Work<Optional<String>> check) throws IOException, InterruptedException {
            String printed = "";
            for (Optional<String> obstacle = check.run(); obstacle.isPresent(); obstacle = check.run()) {
                if (!obstacle.get().equals(printed)) {
                    printed = obstacle.get();
                    System.err.println("waiting: " + printed);
                }
                Time.sleep(POLL_INTERVAL);
            }
        }

        private static Optional<String> exportObstacle(String uri) {
            try {
                var _ = ExportDisk.describe(NbdUri.parse(uri));
                return Optional.empty();
            } catch (IOException e) {
                return Optional.of(Failure.sentence(e));
            }
        }

        private Optional<String> volumeObstacle() throws InterruptedException {
            String volume = source.replaceFirst("@.*", "");
            try (ClusterClient client = cluster.client()) {
                ClusterStatus status = client.status();
                return status.volumes().stream()
                                .anyMatch(it ->
                                        it.name().equals(volume) && it.health() == VolumeStatus.Health.UNAVAILABLE)
                        ? Optional.of("the volume %s is unavailable".formatted(volume))
                        : Optional.ofNullable(status.fault());
            } catch (IOException e) {
                return Optional.of(Failure.sentence(e));
            }
        }
    }

    @Command(
            name = "mount",
            description = {
                "Mount a quorum, a pair, a volume or an NBD export on this host.",
                "",
                "The mount waits through failovers, outages and restarts of its server, and follows a resize. One host at a time can mount a quorum, a pair or a volume."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep mount db /srv/db --mkfs ext4",
                "  lockstep mount nbd://alpha/data /srv/data",
                "  lockstep volume mount db@before /mnt/before"
            })
    public static final class Mount extends Attaching {
        @Parameters(index = "1", paramLabel = "DIR", description = "The mount point, which is created if necessary.")
        private String directory = "";

        @Option(
                names = "--mkfs",
                paramLabel = "TYPE",
                description =
                        "Create ext4 or xfs if the whole disk reads as zeroes. `auto` creates ext4, and accepts any existing file system.")
        private @Nullable String mkfs;

        @Option(
                names = {"-o", "--options"},
                paramLabel = "LIST",
                description = "Mount options, such as noatime,discard.")
        private @Nullable String options;

        @Override
        public Integer call() throws IOException, InterruptedException {
            if (directory.isEmpty()) {
                throw new UsageError("DIR must not be empty");
            }
            MountCalls.Attachment mounted = attach(MountSource.realPath(Path.of(directory)), mkfs, options);
            return print(mounted, "%s is mounted on %s (%s).".formatted(source, directory, mounted.device()));
        }
    }

    @Command(
            name = "map",
            description = "Make a quorum, a pair, a volume or an NBD export a block device, and print its path.",
            footer = {"", "Example:", "  lockstep map db"})
    public static final class MapDevice extends Attaching {
        @Override
        public Integer call() throws IOException, InterruptedException {
            MountCalls.Attachment mapped = attach(null, null, null);
            return print(mapped, mapped.device());
        }
    }

    abstract static class Detaching extends Client {
        @Parameters(
                index = "0",
                paramLabel = "SOURCE|PATH",
                description = "What was mapped or mounted; or its device or mount point, as a path with a slash.")
        private String target = "";

        @Option(
                names = "--force",
                description =
                        "Detach it even if it is in use or belongs to an orchestrator, and wait at most 10 s for it. With `unmap`, also release a volume from a lost host. Writes that were not flushed are lost.")
        private boolean force;

        final int detach(boolean unmount) throws IOException, InterruptedException {
            boolean isPath = target.contains("/") && !MountCalls.isUri(target);
            String resolved = isPath
                    ? MountSource.realPath(Path.of(target))
                    : resolve(target).key();
            MountHost host = anyHost(cluster);
            MountCalls.Attachment[] detached = {};
            if (force ? host.mayHaveDevices() : isOperators(host, resolved)) {
                try (Connection server = host.connect()) {
                    detached = server.call(MountCalls.DETACH, new MountCalls.Detach(resolved, unmount, force));
                }
            }
            return print(
                    detached,
                    detached.length == 0 ? releaseUnmapped(resolved, force && !unmount) : describe(detached[0]));
        }

        /// Returns whether the operator has attached something, and rejects what an orchestrator has.
        private static boolean isOperators(MountHost host, String resolved) throws IOException, InterruptedException {
            MountCalls.Attachment found = host.find(resolved).orElse(null);
            if (found == null || found.owner() != ClaimOwner.ORCHESTRATOR) {
                return found != null;
            }
            if (resolved.equals(found.source())
                    || resolved.equals(found.device())
                    || found.directories().contains(resolved)) {
                throw new IOException("cannot detach %s: %s, or pass --force to take it from its workload"
                        .formatted(resolved, ClaimOwner.ORCHESTRATOR.describeRelease(found.source(), host.name())));
            }
            // `umount` runs this command for a directory that it has already unmounted.
            return false;
        }

        private String releaseUnmapped(String resolved, boolean fromLostHost) throws IOException, InterruptedException {
            if (MountCalls.isVolume(resolved)) {
                try (ClusterClient client = cluster.client()) {
                    var _ = client.call(ClaimCalls.RELEASE, new ClaimCalls.Release(resolved, null, fromLostHost));
                }
                return "No host holds %s now.".formatted(resolved);
            }
            if (MountTable.top(Path.of(resolved)).isPresent()) {
                throw new IOException("cannot unmount %s: Lockstep has not mounted it; use `umount`".formatted(target));
            }
            new MountPoint(Path.of(resolved), ClaimOwner.OPERATOR).release();
            return "%s is not mounted or mapped.".formatted(target);
        }

        private static String describe(MountCalls.Attachment detached) {
            if (detached.failure() != null) {
                System.err.println(
                        "warning: the file system or the device had failed, because %s; writes that were not flushed are lost"
                                .formatted(detached.failure()));
            }
            if (detached.warning() != null) {
                System.err.println("warning: " + detached.warning());
            }
            return detached.directories().isEmpty()
                    ? "Detached %s.".formatted(detached.source())
                    : "%s stays mounted on %s.".formatted(detached.source(), String.join(", ", detached.directories()));
        }
    }

    @Command(
            name = "unmount",
            description = "Unmount a disk, remove its device, and release it for other hosts.",
            footer = {"", "Example:", "  lockstep unmount /srv/db"})
    public static final class Unmount extends Detaching {
        @Override
        public Integer call() throws IOException, InterruptedException {
            return detach(true);
        }
    }

    @Command(
            name = "unmap",
            description = "Remove a disk's block device, and release it for other hosts.",
            footer = {"", "Example:", "  lockstep unmap db"})
    public static final class Unmap extends Detaching {
        @Override
        public Integer call() throws IOException, InterruptedException {
            return detach(false);
        }
    }

    @Command(
            name = "serve-mounts",
            description = {
                "Run the mount server of one host, as root.",
                "",
                "It needs no cluster. The first `mount` starts it as lockstep-mounts.service. SIGTERM and SIGINT unmount all its disks, and stop it."
            },
            footer = {"", "Example:", "  lockstep cluster serve-mounts"})
    public static final class Serve implements Callable<Integer> {
        @Mixin
        private ClusterOption cluster = new ClusterOption();

        @Override
        public Integer call() throws IOException, InterruptedException {
            MountHost host = anyHost(cluster);
            return ServerProcess.run(
                    "lockstep cluster serve-mounts",
                    () -> new ServerProcess.Server(
                            MountServerLink.directory(host.export()).toString(),
                            new CountDownLatch(1)::await,
                            MountServer.start(() -> anyHost(cluster))::close));
        }
    }
}
