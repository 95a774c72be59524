package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.FileSystemException;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.GroupPrincipal;
import java.util.List;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The options that set who may connect to the Unix socket of a server's clients. Unlike a umask, they affect no
/// other file.
public final class SocketAccess {
    public static final String GROUP = "--socket-group";
    public static final String MODE = "--socket-mode";

    private static final String GROUP_MODE = "660";
    private static final int OCTAL = 8;

    @Option(
            names = GROUP,
            paramLabel = "GROUP",
            description = "The group of the clients' Unix socket. The server's user must be a member.")
    private @Nullable String group;

    @Option(
            names = MODE,
            paramLabel = "OCTAL",
            description = "The permissions of the clients' Unix socket. A client needs write permission."
                    + " Default: 0660 with --socket-group, otherwise set by the umask.")
    private @Nullable String mode;

    /// Replaces a umask that would let every user connect to this process's sockets and write its files. A umask that
    /// admits only the group is taken as the operator's choice.
    public static void restrictUmask() {
        int umask = Libc.call("umask", 0077);
        int _ = Libc.call("umask", (umask & 0002) == 0 ? umask | 0022 : umask);
    }

    /// Rejects options that could not be applied to the clients' address.
    ///
    /// @param isUnix whether the server will listen on a Unix socket that it creates
    public void check(boolean isUnix) {
        if ((group != null || mode != null) && !isUnix) {
            throw new UsageError("--socket-group and --socket-mode need a Unix socket for the clients");
        }
        if (mode != null && !mode.matches("0?[0-7]{3}")) {
            throw new UsageError("--socket-mode '%s' is not an octal mode such as 0660".formatted(mode));
        }
        if (group != null) {
            GroupPrincipal _ = lookUp(group);
        }
    }

    private static GroupPrincipal lookUp(String name) {
        try {
            return FileSystems.getDefault().getUserPrincipalLookupService().lookupPrincipalByGroupName(name);
        } catch (IOException _) {
            throw new UsageError("--socket-group: there is no group '%s'; create it with groupadd".formatted(name));
        }
    }

    /// Applies the options to those of a server's addresses that are Unix sockets, and closes `server` if that fails.
    public void applyTo(List<Address> addresses, ServerProcess.Closing server) throws IOException {
        for (Address address : addresses) {
            if (address instanceof Address.Unix(Path socket)) {
                try {
                    applyTo(socket);
                } catch (IOException e) {
                    server.close();
                    String cause = e instanceof FileSystemException system ? system.getReason() : e.getMessage();
                    throw new IOException(
                            "cannot set the group and mode of %s: %s; the server's user must be a member of the group"
                                    .formatted(socket, cause),
                            e);
                }
            }
        }
    }

    private void applyTo(Path socket) throws IOException {
        // The group comes first, so that the old group never gets the new permissions.
        if (group != null) {
            Files.setAttribute(socket, "posix:group", lookUp(group), LinkOption.NOFOLLOW_LINKS);
        }
        if (group != null || mode != null) {
            Files.setAttribute(socket, "unix:mode", Integer.parseInt(mode == null ? GROUP_MODE : mode, OCTAL));
        }
    }
}
