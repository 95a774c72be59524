package dev.lockstep.cluster.setup;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFileAttributes;
import java.nio.file.attribute.UserPrincipalNotFoundException;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Configures and starts the systemd services of a host on which the package is installed. Needs root.
public final class SystemServices {
    public static final String UNIT = "lockstep@cluster";
    public static final String USER = "lockstep";
    public static final String CLIENT_GROUP = "lockstep-clients";
    static final String ETCD_GROUP = "etcd";
    public static final Path DATA = Path.of("/var/lib/lockstep");
    static final Path ETCD_DATA = Path.of("/var/lib/etcd");
    public static final Path UNITS = Path.of("/etc/systemd/system");
    public static final Path SOCKETS = Path.of("/run/lockstep");

    private static final Path CONFIGURATION = Path.of("/etc/lockstep");

    /// The directories that the unit makes read-only, and those that it hides. It sees later mounts everywhere else.
    public static final List<String> READ_ONLY = List.of("/usr", "/boot", "/efi", "/etc");

    private static final List<String> HIDDEN = List.of("/home", "/root", "/run/user", "/tmp", "/var/tmp");

    private SystemServices() {}

    /// Returns whether the host with this directory of configuration files runs under systemd.
    public static boolean manages(Path directory) {
        return directory.equals(CONFIGURATION);
    }

    /// Returns the file in which a host's service lists its drives.
    public static Path driveList(HostConfig config) {
        HostKeys keys = config.keys();
        Path directory = (keys == null ? config.pool() : keys.files().keyFile())
                .toAbsolutePath()
                .resolve("..")
                .normalize();
        return (manages(directory) ? DATA : directory).resolve(config.name() + ".drives");
    }

    /// Returns the files of a host's keys.
    ///
    /// @param certificates the value of `--etcd-certificates`; null for none
    /// @param address the host's IP address
    public static KeyFiles keyFiles(Path keyFile, @Nullable Path certificates, String address) {
        boolean isPackaged =
                manages(Objects.requireNonNull(keyFile.toAbsolutePath().getParent()));
        return new KeyFiles(
                keyFile,
                certificates != null && certificates.endsWith(EtcdMember.DIRECTORY) ? certificates : null,
                address,
                isPackaged ? USER : null,
                isPackaged ? ETCD_GROUP : null);
    }

    /// Checks that the services can be set up, and that no other program uses the etcd that this would replace.
    public static void check(boolean runsEtcd) throws IOException, InterruptedException {
        if (!isConfigurable()) {
            throw new IOException("cannot set up the service: this needs root and systemd. Run the command as root,"
                    + " or set LOCKSTEP_CONFIG_DIR to only write the configuration there");
        }
        if (!hasUser(USER)) {
            throw new IOException("cannot set up the service: the user lockstep does not exist. Install the Lockstep"
                    + " package, or set LOCKSTEP_CONFIG_DIR to only write the configuration there");
        }
        if (runsEtcd && !hasUser(ETCD_GROUP)) {
            throw new IOException(
                    "cannot configure etcd: it is not installed. Run `apt-get install etcd-server`, and then this command again");
        }
        if (runsEtcd) {
            DebianEtcd.requireUnused();
        }
    }

    /// Fails if [#grantPool] would take a directory with other files away from its owner.
    static void checkPool(Path pool) throws IOException {
        if (Files.isDirectory(pool) && !DirectoryPool.isPool(pool) && hasForeignFiles(pool)) {
            throw new IOException(
                    "cannot create the pool %s: it has other files, and only the user lockstep would keep access to them. Pass an empty or a new directory, such as --pool %s"
                            .formatted(pool, ShellWords.quoted(pool.resolve("lockstep"))));
        }
    }

    /// Lets the service write a pool.
    ///
    /// @param added the files that the set-up has put there
    public static void grantPool(SetupFiles files, Path pool, List<Path> added)
            throws IOException, InterruptedException {
        for (Path entry : added) {
            run("chown", USER + ":", "--", entry.toString());
        }
        run("chown", USER + ":", "--", pool.toString());
        run("chmod", "o-rwx", "--", pool.toString());
        if (!pool.startsWith(DATA)) {
            // With RequiresMountsFor or ReadWritePaths, a dead drive prevents the start of the service.
            String exception = READ_ONLY.stream().anyMatch(pool.toRealPath()::startsWith)
                    ? "\n[Service]\nReadWritePaths=\"-%s\"\n".formatted(escaped(pool))
                    : "";
            files.write(
                    UNITS.resolve(UNIT + ".service.d/pool.conf"),
                    "[Unit]\nWants=%s\nAfter=%1$s\n%s".formatted(mountUnits(pool.toRealPath()), exception));
        }
    }

    /// Returns a path as systemd reads it between double quotes.
    public static String escaped(Path path) {
        return path.toString().replace("\\", "\\\\").replace("\"", "\\\"").replace("%", "%%");
    }

    /// Returns whether this process can configure the services of a running systemd.
    public static boolean isConfigurable() {
        return Files.isWritable(UNITS) && Files.isDirectory(Path.of("/run/systemd/system"));
    }

    /// Returns the names of the units that could mount a directory. `WantsMountsFor` would need systemd 256.
    public static String mountUnits(Path directory) throws IOException, InterruptedException {
        Stream<String> paths = Stream.iterate(
                        directory,
                        it -> it.getNameCount() > 0,
                        it -> it.resolve("..").normalize())
                .map(Path::toString);
        return output(Stream.concat(Stream.of("systemd-escape", "--path", "--suffix=mount"), paths)
                        .toArray(String[]::new))
                .strip();
    }

    /// Gives an empty directory to the service and adds it as a drive. If that is rejected, it gets its owner back.
    public static <T> T grantDrive(Path directory, Task.Work<T> addition) throws IOException, InterruptedException {
        String failure = "cannot add the drive %s: ".formatted(directory);
        if (!Files.isDirectory(directory)) {
            throw new IOException(failure + "it is not a directory; mount the drive there first");
        }
        Path real = directory.toRealPath();
        if (Stream.concat(READ_ONLY.stream(), HIDDEN.stream()).anyMatch(real::startsWith)) {
            throw new IOException(
                    failure + "systemd keeps the service from writing there; mount it below /srv or /mnt");
        }
        PosixFileAttributes before = Files.readAttributes(real, PosixFileAttributes.class);
        if (before.owner().getName().equals(USER)) {
            return addition.run();
        }
        if (hasForeignFiles(real)) {
            throw new IOException(failure + "it has other files; pass an empty directory on that drive");
        }
        run("chown", USER, "--", real.toString());
        run("chmod", "o-rwx", "--", real.toString());
        try {
            return addition.run();
        } catch (IOException e) {
            // A drive with files may have been added although the reply was lost.
            if (isEmpty(real)) {
                Files.setOwner(real, before.owner());
                Files.setPosixFilePermissions(real, before.permissions());
            }
            throw e;
        }
    }

    private static boolean hasForeignFiles(Path directory) throws IOException {
        return !Files.getOwner(directory).getName().equals(USER) && !isEmpty(directory);
    }

    private static boolean isEmpty(Path directory) throws IOException {
        try (Stream<Path> entries = Files.list(directory)) {
            return entries.allMatch(it -> it.endsWith("lost+found"));
        }
    }

    /// Makes Debian's etcd use a file of settings, and restarts it.
    public static void startEtcd(SetupFiles files, Path settings) throws IOException, InterruptedException {
        files.write(DebianEtcd.DROP_IN, """
                [Unit]
                After=network-online.target

                [Service]
                EnvironmentFile=%s
                # etcd reports readiness only with a quorum. The services that start after it must not wait for that.
                Type=exec
                Restart=on-failure
                RestartSec=2
                """.formatted(settings));
        run("systemctl", "daemon-reload");
        run("systemctl", "enable", "etcd");
        restartEtcd();
    }

    /// Returns when the new process has started, which may be before it has joined the others.
    static void restartEtcd() throws IOException, InterruptedException {
        run("systemctl", "restart", "etcd");
    }

    static void stopEtcd() throws IOException, InterruptedException {
        run("systemctl", "stop", "etcd");
    }

    /// Starts the host's service, and returns when it accepts clients.
    public static void start(SetupFiles files, Path config) throws IOException, InterruptedException {
        files.write(config.resolveSibling("cluster.conf"), "COMMAND=\"cluster serve --config %s\"\n".formatted(config));
        String qemuUser = QemuUser.find(SystemServices::output).orElse(null);
        if (qemuUser != null) {
            run("usermod", "-aG", CLIENT_GROUP, qemuUser);
            files.write(UNITS.resolve(UNIT + ".service.d/qemu.conf"), """
                    # A QEMU that was started before its user joined %s needs an ACL on the socket.
                    [Service]
                    ExecStartPost=-+/bin/sh -c 'echo "a+ %s/cluster.sock - - - - u:%s:rw" | systemd-tmpfiles --create -'
                    """.formatted(CLIENT_GROUP, SOCKETS, qemuUser));
        }
        run("systemctl", "daemon-reload");
        try {
            run("systemctl", "enable", "--now", UNIT);
        } catch (IOException e) {
            throw new IOException("the service did not start; `journalctl -u %s` shows why".formatted(UNIT), e);
        }
    }

    /// Stops the host's service, which stays enabled.
    public static void suspend() throws IOException, InterruptedException {
        run("systemctl", "stop", UNIT);
    }

    /// Starts the host's service again, also after failures that have exceeded systemd's start limit.
    public static void resume(boolean restartsEtcd) throws IOException, InterruptedException {
        for (String unit : restartsEtcd ? List.of("etcd", UNIT) : List.of(UNIT)) {
            run("systemctl", "reset-failed", unit);
            run("systemctl", "restart", unit);
        }
    }

    /// Stops and disables the host's service.
    public static void stop() throws IOException, InterruptedException {
        run("systemctl", "disable", "--now", UNIT);
    }

    /// Makes systemd and etcd return to their own settings, after the files of a set-up are removed.
    public static void reload(boolean restartsEtcd) throws IOException, InterruptedException {
        run("systemctl", "daemon-reload");
        if (restartsEtcd) {
            run("systemctl", "try-restart", "--no-block", "etcd");
        }
    }

    private static boolean hasUser(String name) throws IOException {
        try {
            var _ = FileSystems.getDefault().getUserPrincipalLookupService().lookupPrincipalByName(name);
            return true;
        } catch (UserPrincipalNotFoundException _) {
            return false;
        }
    }

    /// Runs a program, and fails with its output unless it succeeds.
    public static void run(String... command) throws IOException, InterruptedException {
        String _ = output(command);
    }

    private static String output(String... command) throws IOException, InterruptedException {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.waitFor() != 0) {
            throw new IOException("`%s` failed: %s".formatted(String.join(" ", command), output.strip()));
        }
        return output;
    }
}
