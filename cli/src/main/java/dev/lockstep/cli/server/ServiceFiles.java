package dev.lockstep.cli.server;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.MemberArgument;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.setup.SystemServices;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// The names, ports and files of a pair or a quorum on one host.
///
/// @param directory the configuration directory, which is absolute
public record ServiceFiles(Path directory, String name) {
    /// The valid names.
    public static final Pattern NAME = Pattern.compile("[A-Za-z][A-Za-z0-9._-]{0,30}");

    public static final String NAME_HELP = "a letter, then up to 30 letters, digits, '.', '_' and '-'";
    public static final String DIRECTORY_HELP =
            "Default: $LOCKSTEP_CONFIG_DIR or /etc/lockstep if it exists, or else the current directory.";
    public static final int FIRST_PORT = MemberArgument.DEFAULT_PORT;

    /// For the data, the monitor and the status page.
    private static final int PORTS = 3;

    private static final int PORT_MAX = 65_535;
    private static final int KEY_BYTES = 32;

    /// Returns the files in a directory, or in the usual one if that is null.
    public static ServiceFiles in(@Nullable Path chosen, String name) {
        Path usual = Files.isDirectory(ServerConfig.directory()) ? ServerConfig.directory() : Path.of("");
        return new ServiceFiles(
                (chosen == null ? usual : chosen).toAbsolutePath().normalize(), name);
    }

    /// Rejects an invalid name or first port.
    ///
    /// @param label names the argument that has the name
    public void check(String label, @Nullable Integer port) {
        if (!NAME.matcher(name).matches()) {
            throw new UsageError("%s '%s' is invalid: use %s".formatted(label, name, NAME_HELP));
        }
        if (port != null && (port < 1 || port > PORT_MAX - PORTS + 1)) {
            throw new UsageError("--port must be between 1 and %d".formatted(PORT_MAX - PORTS + 1));
        }
    }

    /// Fails if a pair, a quorum or another service has the name.
    ///
    /// @param kind what is being created
    public void requireUnused(String kind) throws IOException {
        for (String suffix : List.of(ServerConfig.PAIR_SUFFIX, ServerConfig.QUORUM_SUFFIX, ".psk", ".conf", ".peer")) {
            if (Files.exists(file(suffix), LinkOption.NOFOLLOW_LINKS)) {
                throw new IOException("cannot create the %s '%s': %s exists; choose another name, or remove the file"
                        .formatted(kind, name, file(suffix)));
            }
        }
    }

    /// Returns whether the server will run as the packaged systemd service.
    public boolean isService() {
        return directory.equals(ServerConfig.SYSTEM_DIRECTORY);
    }

    public Path file(String suffix) {
        return directory.resolve(name + suffix);
    }

    /// Returns a file that the server writes.
    public Path stateFile(String suffix) {
        return (isService() ? SystemServices.DATA : directory).resolve(name + suffix);
    }

    public Path socket(String suffix) {
        return (isService() ? SystemServices.SOCKETS : directory).resolve(name + suffix);
    }

    /// Returns the arguments with which a control command finds the server that has a file of options.
    public String selector(String suffix) {
        return directory.equals(ServerConfig.directory()) ? name : "--config " + ShellWords.quoted(file(suffix));
    }

    /// Returns the first of three ports that no pair and no quorum in the directory uses.
    public int freePorts() throws IOException {
        int first = FIRST_PORT;
        while (userOfPorts(first).isPresent()) {
            first += PORTS;
        }
        return first;
    }

    /// Returns the options of a pair or a quorum in the directory that uses one of three consecutive ports.
    public Optional<Path> userOfPorts(int first) throws IOException {
        List<Path> files = new ArrayList<>(ServerConfig.pairFiles(directory));
        files.addAll(ServerConfig.quorumFiles(directory));
        for (Path file : files) {
            ServerConfig config = ServerConfig.read(file);
            List<String> addresses = new ArrayList<>();
            for (String option : List.of("--listen", "--monitor", "--metrics")) {
                addresses.add(String.valueOf(config.get(option)));
            }
            config.members().forEach(it -> addresses.addAll(List.of(it.listen(), it.monitor())));
            for (int port = first; port < first + PORTS; port++) {
                String suffix = ":" + port;
                if (addresses.stream().anyMatch(it -> (":" + it).endsWith(suffix))) {
                    return Optional.of(file);
                }
            }
        }
        return Optional.empty();
    }

    /// Returns the content of a new file of pre-shared keys.
    public String newKey() {
        byte[] random = new byte[KEY_BYTES];
        new SecureRandom().nextBytes(random);
        return name + ":" + HexFormat.of().formatHex(random) + "\n";
    }

    /// Returns where the server reads the disk's encryption key. A service cannot read a user's files, so it has a
    /// copy.
    ///
    /// @param given the user's key file on this host, if there is one
    public Path diskKeyFile(@Nullable Path given) {
        return given == null || isService() ? file(".key") : given;
    }

    /// Puts the disk's encryption key into a file that does not have it yet, and returns whether that file is new.
    public boolean storeDiskKey(Path file, EncryptionKey key) throws IOException {
        if (Files.notExists(file)) {
            create(file, key.text());
            return true;
        } else if (!new EncryptionKey(file).text().equals(key.text())) {
            throw new IOException(
                    "cannot store the key of '%s': %s has another key. Move that file away".formatted(name, file));
        } else if (isService()) {
            Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("rw-r-----"));
        }
        return false;
    }

    /// Returns a line of a file of options.
    public static String line(String key, Object value) {
        return key + " = " + OptionFile.quote(value);
    }

    /// Returns the content of `NAME.conf`, for a command and the suffix of its file of options.
    public String unitCommand(String command, String suffix) {
        return "COMMAND=\"%s --config %s\"\n".formatted(command, ShellWords.quoted(file(suffix)));
    }

    /// Returns the command that starts a unit, also at each boot.
    public static String enableCommand(String unit) {
        return "systemctl enable --now " + unit;
    }

    /// Durably creates a private file. Options are private too, because a disk's name or a hook may contain a secret.
    public void create(Path file, String text) throws IOException {
        // In /etc/lockstep the files inherit the service's group.
        var permissions = PosixFilePermissions.fromString(isService() ? "rw-r-----" : "rw-------");
        Files.createFile(file, PosixFilePermissions.asFileAttribute(permissions));
        // The umask must not hide the file from the service.
        Files.setPosixFilePermissions(file, permissions);
        Files.writeString(file, text);
        DirectorySync.withMetadata(file);
        DirectorySync.parentOf(file);
    }
}
