package dev.lockstep.cli.mount;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.mount.MountCalls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// What the SOURCE of a command means to the mount server.
///
/// @param key a volume, a snapshot or a URI with absolute paths
/// @param writable whether it is a URI that may be written
/// @param fenced whether that is the export of a quorum or a pair of this host
record MountSource(String key, boolean writable, boolean fenced) {
    /// Resolves a name or a URI.
    ///
    /// @param group the name of the parent command, which restricts what a name can mean
    static MountSource of(String group, String text, ClusterOption cluster) throws IOException, InterruptedException {
        if (MountCalls.isUri(text)) {
            NbdUri uri = absolute(UsageError.checked(() -> NbdUri.parse(text)));
            return group.equals("volume") ? new MountSource(uri.format(), false, false) : ofUri(uri);
        }
        List<NbdUri> named = configuredExports(group).stream()
                .filter(it -> it.export().equals(text))
                .toList();
        boolean mayBeVolume = !List.of("quorum", "colo").contains(group) && isInCluster(cluster);
        if (named.isEmpty()) {
            if (!mayBeVolume && !group.equals("volume")) {
                throw new IOException("'%s' is not configured in %s; `lockstep status` lists what this host has"
                        .formatted(text, ServerConfig.directory()));
            }
            // This rejects a host without a cluster.
            var _ = cluster.config();
            return new MountSource(text, false, false);
        }
        if (named.size() > 1 || (mayBeVolume && hasVolume(cluster, text))) {
            throw new IOException("'%s' is ambiguous on this host; use the subcommand of `quorum`, `colo` or `volume`"
                    .formatted(text));
        }
        return new MountSource(named.getFirst().format(), true, true);
    }

    static boolean isInCluster(ClusterOption cluster) {
        return cluster.isGiven() || !Files.notExists(ClusterOption.defaultFile());
    }

    private static boolean hasVolume(ClusterOption cluster, String name) throws InterruptedException {
        try (ClusterClient client = cluster.client()) {
            return client.status().volumes().stream().anyMatch(it -> it.name().equals(name));
        } catch (IOException _) {
            // A quorum or a pair does not depend on the cluster.
            return false;
        }
    }

    /// The URI of a quorum or a pair means the same as its name.
    private static MountSource ofUri(NbdUri uri) throws IOException {
        for (NbdUri named : configuredExports("")) {
            if (real(named.address()).equals(real(uri.address()))) {
                return new MountSource(new NbdUri(named.address(), uri.export(), named.tls()).format(), true, true);
            }
        }
        return new MountSource(uri.format(), true, false);
    }

    /// The socket itself may be missing.
    private static Address real(Address address) {
        return address instanceof Address.Unix(Path path) && path.getParent() != null
                ? new Address.Unix(Path.of(realPath(path.getParent())).resolve(path.getFileName()))
                : address;
    }

    static String realPath(Path path) {
        try {
            return path.toRealPath().toString();
        } catch (IOException _) {
            // It does not exist yet, or is the root of a failed file system.
            return path.toAbsolutePath().normalize().toString();
        }
    }

    /// Returns the exports of this host's quorums and pairs, as far as they belong to a group of commands.
    private static List<NbdUri> configuredExports(String group) throws IOException {
        List<Path> files = new ArrayList<>();
        if (!List.of("volume", "colo").contains(group)) {
            files.addAll(ServerConfig.quorumFiles(ServerConfig.directory()));
        }
        if (!List.of("volume", "quorum").contains(group)) {
            files.addAll(ServerConfig.pairFiles(ServerConfig.directory()));
        }
        List<NbdUri> exports = new ArrayList<>();
        for (Path file : files) {
            try {
                exports.add(exportOf(ServerConfig.read(file)));
            } catch (IOException | IllegalArgumentException | UsageError e) {
                // One damaged file must not prevent the mounts of the others.
                System.err.printf("warning: ignoring %s: %s%n", file, e.getMessage());
            }
        }
        return exports;
    }

    private static NbdUri exportOf(ServerConfig file) throws IOException {
        Address address = Address.parse(file.require("--export"));
        Path certificates = path(file.get("--tls-certificates"));
        Path keys = path(file.get("--tls-psk"));
        String user = Objects.requireNonNullElse(file.get("--tls-username"), TlsCredentials.PSK_USERNAME_DEFAULT);
        boolean hasTls =
                address instanceof Address.Tcp && Stream.of(certificates, keys).anyMatch(Objects::nonNull);
        UriTls tls = hasTls ? new UriTls(certificates, keys, user, null, true) : null;
        return absolute(new NbdUri(address, file.require("--name"), tls));
    }

    private static @Nullable Path path(@Nullable Object name) {
        return name == null ? null : Path.of(name.toString()).toAbsolutePath();
    }

    /// The mount server has another working directory.
    private static NbdUri absolute(NbdUri uri) {
        UriTls tls = uri.tls();
        if (tls != null) {
            tls = new UriTls(
                    path(tls.certificates()), path(tls.pskFile()), tls.username(), tls.hostname(), tls.verifyPeer());
        }
        return new NbdUri(uri.address().absolute(), uri.export(), tls);
    }
}
