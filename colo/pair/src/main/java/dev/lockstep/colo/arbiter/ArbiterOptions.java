package dev.lockstep.colo.arbiter;

import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// How to reach the etcd cluster that arbitrates failover.
///
/// @param members the client addresses of the cluster's members
/// @param user the etcd user; null without authentication
/// @param password the file that holds the user's password
/// @param certificates the directory of TLS certificates; null without TLS
/// @param fence a shell command that runs before an automatic promotion; null for none
public record ArbiterOptions(
        List<Address> members,
        @Nullable String user,
        @Nullable Path password,
        @Nullable Path certificates,
        @Nullable String fence) {
    private static final String SCHEME = "etcd://";

    public ArbiterOptions {
        members = List.copyOf(members);
        if ((user == null) != (password == null)) {
            throw new IllegalArgumentException(
                    "--arbiter etcd://USER@HOST:PORT and --arbiter-password FILE must be given together");
        }
    }

    /// Reads `etcd://USER@HOST:PORT,HOST:PORT`, with or without a user.
    ///
    /// @throws IllegalArgumentException if the text has another form
    public static ArbiterOptions parse(
            String text, @Nullable Path password, @Nullable Path certificates, @Nullable String fence) {
        if (!text.startsWith(SCHEME)) {
            throw new IllegalArgumentException("--arbiter '%s' is not etcd://HOST:PORT,HOST:PORT,...".formatted(text));
        }
        int at = text.lastIndexOf('@');
        String user = at < 0 ? null : text.substring(SCHEME.length(), at);
        if (user != null && user.contains(":")) {
            throw new IllegalArgumentException(
                    "--arbiter contains a password, which every user of this host could read. Put it in a"
                            + " file and pass --arbiter-password FILE");
        }
        List<Address> members = Arrays.stream(
                        text.substring(Math.max(SCHEME.length(), at + 1)).split(",", -1))
                .map(Address::parse)
                .toList();
        if (!members.stream().allMatch(Address.Tcp.class::isInstance)) {
            throw new IllegalArgumentException("--arbiter does not support Unix sockets; give HOST:PORT");
        }
        return new ArbiterOptions(members, user, password, certificates, fence);
    }
}
