package dev.lockstep.cli.common;

import dev.lockstep.block.open.Options;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.KeyValues;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The settings in a server's configuration file that a control command needs to reach the server.
public final class ServerConfig {
    /// The environment variable that replaces [#SYSTEM_DIRECTORY].
    public static final String DIRECTORY_VARIABLE = "LOCKSTEP_CONFIG_DIR";

    /// Where the packaged service looks for configuration files.
    public static final Path SYSTEM_DIRECTORY = Path.of("/etc/lockstep");

    /// The file name extension of a pair's configuration.
    public static final String PAIR_SUFFIX = ".pair";

    /// The file name extension of a named quorum's configuration. The state file of an image has it too.
    public static final String QUORUM_SUFFIX = ".quorum";

    /// The state file of an image is empty, or larger than this.
    private static final long QUORUM_BYTES_MAX = 256 << 10;

    private static final Set<String> KEYS = Set.of(
            "--name",
            "--listen",
            "--monitor",
            "--peer",
            "--peer-monitor",
            "--member",
            "--node",
            "--metrics",
            "--chardev",
            "--tls-certificates",
            "--tls-psk",
            "--tls-username",
            "--tls-hostname",
            "--insecure",
            KeyFileOption.NAME,
            "--control",
            "--export",
            "--pool",
            "--etcd",
            "--etcd-password",
            "--etcd-certificates");

    private final Path file;
    private final Map<String, List<String>> values;

    private ServerConfig(Path file, Map<String, List<String>> values) {
        this.file = file;
        this.values = values;
    }

    /// Reads a configuration file.
    public static ServerConfig read(Path file) throws IOException {
        return new ServerConfig(file, OptionFile.select(file, KEYS));
    }

    /// Returns the settings of a server's command line, followed by those of the file that its `--config` names.
    ///
    /// @param source where the command line is stored
    /// @param workingDirectory the server's, against which the files of its options are resolved
    public static ServerConfig ofCommand(Path source, List<String> arguments, Path workingDirectory)
            throws IOException {
        Map<String, List<String>> values = new HashMap<>();
        for (int at = 0; at < arguments.size(); at++) {
            String[] parts = arguments.get(at).split("=", 2);
            String next = at + 1 < arguments.size() && !parts[0].equals("--insecure") ? arguments.get(at + 1) : "";
            if (KEYS.contains(parts[0]) || parts[0].equals(OptionFile.OPTION)) {
                values.computeIfAbsent(parts[0], _ -> new ArrayList<>()).add(parts.length > 1 ? parts[1] : next);
            }
        }
        for (String file : values.getOrDefault(OptionFile.OPTION, List.of())) {
            OptionFile.select(workingDirectory.resolve(file), KEYS)
                    .forEach((key, all) ->
                            values.computeIfAbsent(key, _ -> new ArrayList<>()).addAll(all));
        }
        for (String key : List.of(OptionFile.OPTION, "--tls-psk", "--tls-certificates")) {
            values.getOrDefault(key, new ArrayList<>())
                    .replaceAll(path -> workingDirectory.resolve(path).toString());
        }
        return new ServerConfig(source, values);
    }

    /// Returns the directory that holds the configuration of this host's pairs.
    public static Path directory() {
        String variable = System.getenv(DIRECTORY_VARIABLE);
        return variable == null || variable.isEmpty() ? SYSTEM_DIRECTORY : Path.of(variable);
    }

    /// Returns the `*.pair` files in a directory, sorted; nothing if the directory does not exist.
    public static List<Path> pairFiles(Path directory) throws IOException {
        return files(directory, PAIR_SUFFIX);
    }

    /// Returns the configurations of the named quorums in a directory, as [#pairFiles] does.
    public static List<Path> quorumFiles(Path directory) throws IOException {
        return files(directory, QUORUM_SUFFIX).stream()
                .filter(it -> it.toFile().length() > 0 && it.toFile().length() < QUORUM_BYTES_MAX)
                .toList();
    }

    private static List<Path> files(Path directory, String suffix) throws IOException {
        if (!Files.isDirectory(directory)) {
            return List.of();
        }
        try (Stream<Path> files = Files.list(directory)) {
            return files.filter(file -> file.toString().endsWith(suffix))
                    .sorted()
                    .toList();
        }
    }

    /// Reads `NAME.pair` or `NAME.quorum`, or else the only file of a pair that has `name = NAME`.
    public static ServerConfig named(Path directory, String name) throws IOException {
        Path file = directory.resolve(name + PAIR_SUFFIX);
        if (Files.exists(file)) {
            return read(file);
        } else if (quorumFiles(directory).contains(directory.resolve(name + QUORUM_SUFFIX))) {
            return read(directory.resolve(name + QUORUM_SUFFIX));
        }
        ServerConfig found = null;
        for (Path other : pairFiles(directory)) {
            ServerConfig config = read(other);
            if (name.equals(config.get("--name"))) {
                if (found != null) {
                    throw new UsageError("both %s and %s define the pair '%s'; choose one with --config"
                            .formatted(found.file, other, name));
                }
                found = config;
            }
        }
        if (found == null) {
            throw new UsageError("no pair '%s' is configured in %s; pass --config FILE or --monitor ADDRESS"
                    .formatted(name, directory));
        }
        return found;
    }

    public Path file() {
        return file;
    }

    /// Returns whether the file is that of a named quorum.
    public boolean isOfQuorum() {
        return file.toString().endsWith(QUORUM_SUFFIX);
    }

    /// Returns the first value of an option such as `--name`, or null if the file lacks it.
    public @Nullable String get(String option) {
        return values.containsKey(option) ? values.get(option).getFirst() : null;
    }

    /// Returns the first value of an option that the file must have.
    public String require(String option) throws IOException {
        String value = get(option);
        if (value == null) {
            throw new IOException("%s has no '%s' line; add one".formatted(file, option.substring(2)));
        }
        return value;
    }

    /// Returns the address at which this host reaches the monitor, or null if the file has none.
    public @Nullable Address monitor() throws IOException {
        String monitor = values.containsKey("--monitor") ? get("--monitor") : memberMonitor();
        if (monitor == null) {
            return null;
        }
        try {
            Address address = values.containsKey("--chardev") ? chardev(monitor) : Address.parse(monitor);
            return switch (address) {
                case Address.Tcp(String host, int port)
                when host.equals("0.0.0.0") || host.equals(Address.Tcp.ANY_HOST) -> new Address.Tcp("127.0.0.1", port);
                case Address.Tcp(String host, int port) when host.equals("::") -> new Address.Tcp("::1", port);
                default -> address;
            };
        } catch (IllegalArgumentException e) {
            throw new IOException("%s: monitor = %s: %s".formatted(file, monitor, e.getMessage()), e);
        }
    }

    /// Returns the members that the file lists; none if it describes a pair by its peer.
    public List<Member> members() throws IOException {
        try {
            return MemberArgument.parseAll(values.getOrDefault("--member", List.of()));
        } catch (IllegalArgumentException e) {
            throw new IOException("%s: %s".formatted(file, e.getMessage()), e);
        }
    }

    /// Returns the file's options, apart from the named ones, as they are written there.
    public List<String> linesWithout(Set<String> options) throws IOException {
        return OptionFile.linesWithout(file, options);
    }

    private @Nullable String memberMonitor() throws IOException {
        List<Member> members = members();
        try {
            return members.isEmpty()
                    ? null
                    : MemberArgument.local(
                                    MemberArgument.self(members, get("--node")).monitor())
                            .toString();
        } catch (IllegalArgumentException e) {
            throw new IOException("%s: %s".formatted(file, e.getMessage()), e);
        }
    }

    /// Returns the socket of a daemon's `monitor = chardev=ID`.
    private Address chardev(String monitor) {
        String id = text(options(monitor, "chardev"), "chardev");
        for (String definition : Objects.requireNonNull(values.get("--chardev"))) {
            Options chardev = options(definition, "backend");
            if (text(chardev, "id").equals(id) && !text(chardev, "path").isEmpty()) {
                return new Address.Unix(Path.of(text(chardev, "path")));
            }
            if (text(chardev, "id").equals(id) && !text(chardev, "port").isEmpty()) {
                return new Address.Tcp(text(chardev, "host"), Integer.parseInt(text(chardev, "port")));
            }
        }
        throw new IllegalArgumentException("the file has no such chardev with a path or a port; pass --monitor");
    }

    private static Options options(String text, String firstKey) {
        return text.startsWith("{") ? JsonOptions.parse(text) : KeyValues.parse(text, firstKey);
    }

    private static String text(Options options, String key) {
        return JsonOptions.json(options).path(key).asString("");
    }

    @Override
    public String toString() {
        return file.toString();
    }
}
