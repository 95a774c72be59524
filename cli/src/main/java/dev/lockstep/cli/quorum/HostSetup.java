package dev.lockstep.cli.quorum;

import static dev.lockstep.cli.server.ServiceFiles.line;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.quorum.host.Child;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.cli.server.StorageDropIn;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.IpFamilies;
import java.io.Closeable;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.net.InetAddress;
import java.net.NetworkInterface;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFileAttributes;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.UserPrincipal;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Sets a named quorum up on this host. Closing it undoes all changes, unless [#keep] has been called.
///
/// Only this class creates images. The service never does, so it cannot fill the directory of an unmounted drive.
final class HostSetup implements Closeable {
    static final String NODE_HELP =
            "This host's name among the children. Default: the one that is its host name or one of its addresses.";

    private final ServiceFiles files;

    /// The latest change comes first.
    private final Deque<Closeable> undo = new ArrayDeque<>();

    HostSetup(ServiceFiles files) throws IOException {
        this.files = files;
        if (files.isService() && !SystemServices.isConfigurable()) {
            throw new IOException(
                    "cannot set up the service of %s: this needs root and systemd. Run the command as root, or pass --dir with another directory"
                            .formatted(files.name()));
        }
    }

    static String hostName() throws IOException {
        return Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
    }

    /// Returns the one of some hosts that is this one.
    ///
    /// @param given the value of `--node`
    static Optional<String> findSelf(List<String> hosts, @Nullable String given) throws IOException {
        if (given != null) {
            return hosts.stream().filter(given::equals).findFirst();
        } else if (hosts.contains(hostName())) {
            return Optional.of(hostName());
        }
        List<String> own = hosts.stream().filter(HostSetup::isOwnAddress).toList();
        if (own.size() > 1) {
            throw new UsageError("%s are all this host; choose one with --node".formatted(String.join(" and ", own)));
        }
        return own.stream().findFirst();
    }

    private static boolean isOwnAddress(String host) {
        try {
            for (InetAddress address : InetAddress.getAllByName(host)) {
                if (address.isLoopbackAddress() || NetworkInterface.getByInetAddress(address) != null) {
                    return true;
                }
            }
        } catch (IOException _) {
            // A name that is unknown here is another host's.
        }
        return false;
    }

    static List<Path> imagesOn(String host, List<Child> children) {
        return children.stream()
                .filter(it -> it.isOn(host))
                .map(it -> Path.of(it.location()))
                .toList();
    }

    static String startCommand(ServiceFiles files) {
        return files.isService()
                ? ServiceFiles.enableCommand("lockstep@" + files.name())
                : "lockstep quorum serve --config " + ShellWords.quoted(files.file(ServerConfig.QUORUM_SUFFIX));
    }

    /// Creates a sparse image, unless the name exists.
    void createIfMissing(Path image, long bytes) throws IOException {
        if (Files.exists(image, LinkOption.NOFOLLOW_LINKS)) {
            return;
        }
        if (image.startsWith("/dev") && !image.startsWith("/dev/shm")) {
            throw new IOException("cannot use %s: there is no such device".formatted(image));
        } else if (!Files.isDirectory(image.resolveSibling("."))) {
            throw new IOException(
                    "cannot create %s: its directory does not exist. Mount the drive, or create the directory"
                            .formatted(image));
        }
        SideFiles.create(image, null);
        undo.push(() -> Files.deleteIfExists(image));
        try (RandomAccessFile file = new RandomAccessFile(image.toFile(), "rw")) {
            file.setLength(bytes);
        }
        DirectorySync.withMetadata(image);
        DirectorySync.parentOf(image);
    }

    /// Writes the configuration, the key and the layout, and prepares this host's images for the service.
    ///
    /// @param givenKey the value of `--key-file`
    void install(Invitation quorum, String host, @Nullable Path givenKey) throws IOException, InterruptedException {
        Path keyFile = files.diskKeyFile(givenKey);
        String options = options(quorum, host, keyFile);
        List<Path> images = imagesOn(host, quorum.layout().members().all());
        for (Path image : images) {
            createIfMissing(image, quorum.size());
        }
        if (!Files.isDirectory(files.directory())) {
            Files.createDirectories(files.directory());
            undo.push(() -> Files.deleteIfExists(files.directory()));
        }
        if (quorum.diskKey() != null) {
            KeyFileOption.requireApart(keyFile, images);
            if (files.storeDiskKey(keyFile, quorum.diskKey())) {
                undo.push(() -> Files.deleteIfExists(keyFile));
            }
        }
        create(files.file(".psk"), quorum.key());
        create(files.file(ServerConfig.QUORUM_SUFFIX), options);
        // One that exists is left from a quorum whose configuration has been removed.
        Files.deleteIfExists(layoutFile());
        create(layoutFile(), quorum.layout().text());
        if (files.isService()) {
            giveToService(layoutFile());
            create(files.file(".conf"), files.unitCommand("quorum serve", ServerConfig.QUORUM_SUFFIX));
        }
        boolean _ = grant(images);
    }

    private Path layoutFile() {
        return files.stateFile(".layout");
    }

    private void create(Path file, String text) throws IOException {
        files.create(file, text);
        undo.push(() -> Files.deleteIfExists(file));
    }

    private String options(Invitation quorum, String host, Path keyFile) {
        // A host's own name often resolves to a loopback address there, so a name is not bound.
        String bound = host.startsWith("[") || IpFamilies.isLiteral(host) ? host : Address.Tcp.ANY_HOST;
        List<String> lines = new ArrayList<>();
        lines.add("# Options of `lockstep quorum serve`. `lockstep quorum status` lists the children.");
        lines.add(line("name", files.name()));
        lines.add(line("node", host));
        lines.add(line("state", layoutFile()));
        lines.add(line("export", "unix:" + files.socket(".sock")));
        if (files.isService()) {
            lines.add(line("socket-group", SystemServices.CLIENT_GROUP));
        }
        lines.add(line("monitor", "unix:" + files.socket(".qmp")));
        if (quorum.diskKey() != null) {
            lines.add(line("key-file", keyFile));
        }
        lines.addAll(quorum.options());
        lines.add("\n# For other hosts. This port and the next are open only if the quorum has any.");
        lines.add(line("listen", bound + ":" + quorum.port()));
        lines.add(line("tls-psk", files.file(".psk")));
        lines.add(line("tls-username", files.name()));
        lines.add("\n# Status page, /metrics and /healthz");
        lines.add(line("metrics", (host.startsWith("127.") ? host : "127.0.0.1") + ":" + (quorum.port() + 2)));
        return String.join("\n", lines) + "\n";
    }

    /// Lets the service use some images. It gets the images and their state files, but not their directories.
    ///
    /// @return whether a running service must be restarted for that
    boolean grant(List<Path> images) throws IOException, InterruptedException {
        if (!files.isService()) {
            return false;
        }
        for (Path image : images) {
            if (Files.isRegularFile(image)) {
                Path real = image.toRealPath();
                Path state = LocalSite.beside(real);
                if (!Files.exists(state, LinkOption.NOFOLLOW_LINKS)) {
                    SideFiles.create(state, real);
                    undo.push(() -> Files.deleteIfExists(state));
                }
                giveToService(real);
                giveToService(state);
                openDirectories(real);
                openDirectories(image);
            }
        }
        StorageDropIn dropIn = new StorageDropIn("lockstep@" + files.name());
        if (!Files.exists(dropIn.file())) {
            undo.push(() -> Files.deleteIfExists(dropIn.file()));
        }
        boolean needsRestart = dropIn.cover(images);
        SystemServices.run("systemctl", "daemon-reload");
        return needsRestart;
    }

    /// A link is not followed, because the owner of its directory may have put it there.
    private void giveToService(Path file) throws IOException {
        UserPrincipal before = Files.getOwner(file, LinkOption.NOFOLLOW_LINKS);
        UserPrincipal service =
                FileSystems.getDefault().getUserPrincipalLookupService().lookupPrincipalByName(SystemServices.USER);
        Files.setAttribute(file, "posix:owner", service, LinkOption.NOFOLLOW_LINKS);
        undo.push(() -> Files.setAttribute(file, "posix:owner", before, LinkOption.NOFOLLOW_LINKS));
    }

    /// Adds an ACL entry to each private directory above an image. The service syncs the nearest one, so it reads that.
    private void openDirectories(Path image) throws IOException, InterruptedException {
        for (Path directory = image.getParent(); directory != null; directory = directory.getParent()) {
            boolean isRead = directory.equals(image.getParent());
            PosixFileAttributes found = Files.readAttributes(directory, PosixFileAttributes.class);
            Set<PosixFilePermission> mode = found.permissions();
            boolean isPublic = mode.contains(PosixFilePermission.OTHERS_EXECUTE)
                    && (!isRead || mode.contains(PosixFilePermission.OTHERS_READ));
            if (!isPublic && !found.owner().getName().equals(SystemServices.USER)) {
                String entry = "a+ \"%s\" - - - - u:%s:%s"
                        .formatted(
                                SystemServices.escaped(directory.toRealPath()),
                                SystemServices.USER,
                                isRead ? "rx" : "x");
                SystemServices.run("sh", "-c", "printf '%s\\n' \"$0\" | systemd-tmpfiles --create -", entry);
                System.out.printf("The user %s may now enter %s.%n", SystemServices.USER, directory);
            }
        }
    }

    /// Also undoes a change of the caller.
    void onFailure(Closeable undoing) {
        undo.push(undoing);
    }

    /// Keeps the changes so far.
    void keep() {
        undo.clear();
    }

    @Override
    public void close() throws IOException {
        while (!undo.isEmpty()) {
            undo.pop().close();
        }
    }
}
