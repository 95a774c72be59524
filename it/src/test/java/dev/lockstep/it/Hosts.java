package dev.lockstep.it;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/// Fresh Debian 13 hosts without Java, each under its own systemd: `it/rigs/hosts`.
record Hosts(Path directory) implements AutoCloseable {
    /// Allows for the first installation of the root file system.
    private static final Duration LIMIT = Duration.ofMinutes(8);

    /// Creates hosts at 10.0.0.11 and the following addresses, unless they exist, and waits until they have booted.
    void up(String... names) {
        if (!Files.exists(share())) {
            rig("up", names).expectSuccess();
        }
        List.of(names).forEach(name -> get(name).awaitBoot());
    }

    Host get(String name) {
        return new Host(this, name);
    }

    /// Returns the directory that is `/share` on every host.
    Path share() {
        return directory.resolve("share");
    }

    Peer.Result rig(String action, String... arguments) {
        List<String> command =
                new ArrayList<>(List.of(Debian13.RIGS.resolve("hosts").toString(), directory.toString(), action));
        command.addAll(List.of(arguments));
        return Peer.run(new ProcessBuilder(command), action.equals("up") ? LIMIT : Host.TIMEOUT);
    }

    @Override
    public void close() {
        rig("down").expectSuccess();
    }
}
