package dev.lockstep.cli.quorum;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.quorum.host.Layout;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// What a host needs to become one of a quorum. `NAME.join` has it as JSON.
///
/// @param port the first of the quorum's ports
/// @param key the content of `NAME.psk`
/// @param size of a new image, in bytes
/// @param options the lines of `NAME.quorum` that are the same on all hosts
/// @param diskKey encrypts the disk; null if nothing does
record Invitation(
        String name,
        int port,
        String key,
        long size,
        List<String> options,
        Layout layout,
        @Nullable EncryptionKey diskKey) {
    static final String SUFFIX = ".join";

    /// The options that [HostSetup] writes for each host.
    private static final Set<String> OF_HOST = Set.of(
            "--name",
            "--node",
            "--state",
            "--export",
            "--socket-group",
            "--monitor",
            "--listen",
            "--tls-psk",
            KeyFileOption.NAME,
            "--tls-username",
            "--metrics");

    /// Returns the invitation to a quorum of this host.
    static Invitation to(ServerConfig config, long size, Layout layout) throws IOException {
        String diskKey = config.get(KeyFileOption.NAME);
        return new Invitation(
                Objects.requireNonNull(config.get("--name")),
                ((Address.Tcp) Address.parse(Objects.requireNonNull(config.get("--listen")))).port(),
                Files.readString(Path.of(Objects.requireNonNull(config.get("--tls-psk")))),
                size,
                config.linesWithout(OF_HOST),
                layout,
                diskKey == null ? null : new EncryptionKey(Path.of(diskKey)));
    }

    static Invitation read(Path file) throws IOException {
        try {
            JsonNode json = Json.parse(Files.readString(file));
            byte[] diskKey = json.path("disk-key").asString("").getBytes(StandardCharsets.UTF_8);
            return new Invitation(
                    json.path("name").asString(""),
                    json.path("port").asInt(0),
                    json.path("key").asString(""),
                    json.path("size").asLong(0),
                    json.path("options").valueStream().map(JsonNode::asString).toList(),
                    Layout.parse(json.path("layout").asString("")),
                    diskKey.length == 0 ? null : new EncryptionKey(diskKey, file.toString()));
        } catch (IOException e) {
            throw new IOException(
                    "cannot join a quorum with %s: %s. Copy the file NAME.join that Lockstep has written on another host"
                            .formatted(file, FileErrors.describe(e)),
                    e);
        }
    }

    /// Writes `NAME.join`, which only its owner can read.
    void write(ServiceFiles files) throws IOException {
        ObjectNode json = Json.object()
                .put("name", name)
                .put("port", port)
                .put("key", key)
                .put("size", size);
        if (diskKey != null) {
            json.put("disk-key", diskKey.text());
        }
        options.forEach(json.putArray("options")::add);
        String text = Json.text(json.put("layout", layout.text())) + "\n";
        AtomicFile.replace(files.file(SUFFIX), next -> {
            Files.deleteIfExists(next);
            Files.createFile(next, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
            Files.writeString(next, text);
        });
    }

    /// Returns the commands that make some hosts join.
    String steps(ServiceFiles files, List<String> hosts) {
        StringBuilder text = new StringBuilder(
                "Allow TCP ports %d and %d between the hosts, and copy this file, which has the key:\n"
                        .formatted(port, port + 1));
        for (String host : hosts) {
            text.append(
                    "  scp -p %s %s\n".formatted(ShellWords.quoted(files.file(SUFFIX)), ShellWords.quoted(host + ":")));
        }
        String directory = files.isService() ? "" : " --dir " + ShellWords.quoted(files.directory());
        return text
                + "Then run on %s:\n  lockstep quorum join %s%s\n  %s"
                        .formatted(
                                String.join(" and ", hosts), name + SUFFIX, directory, HostSetup.startCommand(files));
    }
}
