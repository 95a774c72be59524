package dev.lockstep.cluster.mount;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.claim.MountServerLink;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.UserPrincipal;
import java.util.List;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The host that a mount server works for. Outside a cluster, it has the socket that the service would have.
///
/// @param export the service's NBD socket
/// @param service connects to the service
public record MountHost(String name, Path export, Task.Work<VolumeClient> service) {
    static final Network NETWORK = Network.of(PairTls.NONE);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");
    private static final Pattern SERVICE =
            Pattern.compile("/system[^/]*\\.slice/([^/]+\\.service)$", Pattern.MULTILINE);

    Path directory() {
        return MountServerLink.directory(export);
    }

    /// Whether systemd runs the mount server, and the helpers of `mount` and `umount` reach it.
    boolean isPackaged() {
        return directory().equals(MountServerLink.SYSTEM_DIRECTORY);
    }

    /// systemd unmounts a network file system before it stops the mount server, and `umount` runs the helper.
    String mountOptions() {
        return isPackaged() ? "_netdev,helper=lockstep" : "_netdev";
    }

    /// Returns the user of the cluster's service, also before its first start.
    UserPrincipal serviceUser() throws IOException {
        Stream<Path> owned = Stream.of(export, export.getParent(), Path.of("/var/lib/lockstep"), directory());
        return Files.getOwner(owned.filter(Files::exists).findFirst().orElseThrow());
    }

    /// Makes systemd stop the mounts and the mount server before the service, if any, that listens on a Unix socket.
    /// A fixed order for all services would deadlock one that keeps its own files on a mount.
    void stopBefore(Address server) throws InterruptedException {
        if (!isPackaged() || !(server instanceof Address.Unix(Path path))) {
            return;
        }
        try (UnixSocket socket = UnixSocket.connect(path)) {
            Matcher unit = SERVICE.matcher(Files.readString(Path.of("/proc/" + socket.peerProcessId(), "cgroup")));
            if (unit.find()) {
                Programs.run(
                        "systemd-run",
                        "--no-block",
                        "--remain-after-exit",
                        "--unit=lockstep-mounts-before-" + unit.group(1).replace('@', ':'),
                        "--property=After=" + unit.group(1),
                        "--property=Before=lockstep-mounts.service",
                        "true");
            }
        } catch (IOException e) {
            // The unit remains from an earlier mount.
            LOG.debug("cannot order the stop of the server at {}: {}", path, e.getMessage());
        }
    }

    /// Runs a command of the service.
    public <A extends Record, R> R call(Call<A, R> call, A arguments) throws IOException, InterruptedException {
        try (VolumeClient client = service.run()) {
            return client.call(call, arguments);
        }
    }

    /// Rejects a release that the service cannot record. A service that does not respond may be restarting, which an
    /// unmount waits for.
    void requireCatalog(String volume) throws IOException, InterruptedException {
        VolumeClient client;
        try {
            client = service.run();
        } catch (IOException _) {
            return;
        }
        try (client) {
            Inventory _ = client.call(Inventory.READ, new Inventory.Query(volume, null));
        } catch (IOException e) {
            throw new IOException(
                    "the cluster cannot record its release (%s); repeat the command when the cluster is available, or pass --force"
                            .formatted(e.getMessage()),
                    e);
        }
    }

    /// Whether a mount server may have a device, or may have left one behind.
    public boolean mayHaveDevices() {
        return !Files.notExists(directory());
    }

    /// Returns the mapping of a source, a device or a directory.
    public Optional<MountCalls.Attachment> find(String target) throws IOException, InterruptedException {
        if (!mayHaveDevices()) {
            return Optional.empty();
        }
        try (Connection server = connect()) {
            return Stream.of(server.call(MountCalls.FIND, new MountCalls.Find(target)))
                    .findFirst();
        }
    }

    /// Returns all mappings; none if the mount server is not running or [#isOutdated].
    public List<MountCalls.Attachment> list() throws IOException, InterruptedException {
        return tryList().orElse(List.of());
    }

    /// Whether the mount server still runs the previous release, because an upgrade does not restart it.
    public boolean isOutdated() throws IOException, InterruptedException {
        return tryList().isEmpty();
    }

    /// The result is empty if the mount server lacks the command.
    private Optional<List<MountCalls.Attachment>> tryList() throws IOException, InterruptedException {
        Optional<Connection> connection = link().connect();
        if (connection.isEmpty()) {
            return Optional.of(List.of());
        }
        try (Connection server = connection.get()) {
            return Optional.of(List.of(server.call(MountCalls.LIST, Call.NOTHING)));
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw e;
            }
            return Optional.empty();
        }
    }

    private MountServerLink link() {
        return MountServerLink.at(directory().resolve(MountCalls.SOCKET), NETWORK);
    }

    /// Connects to the mount server for [MountCalls], and starts its unit if necessary.
    public Connection connect() throws IOException, InterruptedException {
        if (Libc.call("geteuid") != 0) {
            throw new IOException("only root can map and mount volumes; run the command as root");
        }
        MountServerLink link = link();
        Optional<Connection> connection = link.connect();
        if (connection.isEmpty() && isPackaged()) {
            // A start must not cancel the host's shutdown.
            Programs.run("systemctl", "start", "--job-mode=fail", "lockstep-mounts.service");
            connection = link.connect();
        }
        return connection.orElseThrow(() -> new IOException(
                "this host's mount server is not running; start `lockstep cluster serve-mounts` as root"));
    }
}
