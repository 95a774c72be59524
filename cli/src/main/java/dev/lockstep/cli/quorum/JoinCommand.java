package dev.lockstep.cli.quorum;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.ServiceFiles;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep quorum join`.
@Command(
        name = "join",
        description = {
            "Set this host up as a further host of a named quorum.",
            "",
            "It creates this host's missing images, configuration, key and service, and starts nothing."
        },
        footer = {"", "Example:", "  lockstep quorum join vm1.join"})
final class JoinCommand implements Callable<Integer> {
    @Parameters(
            paramLabel = "FILE",
            description = "The file NAME.join that `create`, `add` or `replace` has written on another host.")
    private Path file = Path.of("");

    @Option(names = "--node", paramLabel = "HOST", description = HostSetup.NODE_HELP)
    private @Nullable String node;

    @Option(
            names = "--dir",
            paramLabel = "DIR",
            description = "The configuration directory. " + ServiceFiles.DIRECTORY_HELP)
    private @Nullable Path directory;

    @Override
    public Integer call() throws IOException, InterruptedException {
        Invitation quorum = Invitation.read(file);
        ServiceFiles files = ServiceFiles.in(directory, quorum.name());
        files.check("the name", quorum.port());
        List<String> hosts = quorum.layout().hosts();
        String host = HostSetup.findSelf(hosts, node)
                .orElseThrow(() -> new UsageError(
                        "this host is none of %s; pass its name with --node".formatted(String.join(", ", hosts))));
        requireNew(files, quorum);
        try (HostSetup setup = new HostSetup(files)) {
            setup.install(quorum, host, /* givenKey= */ null);
            setup.keep();
        }
        System.out.printf(
                "Joined the quorum %s as %s. Delete %s, which has the key, and start this host:%n  %s%n",
                quorum.name(), host, file, HostSetup.startCommand(files));
        return 0;
    }

    /// The name and the ports were chosen on another host, so they may be in use on this one.
    private static void requireNew(ServiceFiles files, Invitation quorum) throws IOException {
        Path key = files.file(".psk");
        if (Files.exists(files.stateFile(".layout"))
                && Files.exists(key)
                && Files.readString(key).equals(quorum.key())) {
            throw new IOException("this host has already joined the quorum '%s'. Start it with `%s`"
                    .formatted(quorum.name(), HostSetup.startCommand(files)));
        }
        files.requireUnused("quorum");
        Optional<Path> other = files.userOfPorts(quorum.port());
        if (other.isPresent()) {
            throw new IOException(
                    "cannot join the quorum '%s': %s uses its ports from %d on. Create it again with --port %d, or change the ports in that file on all of its hosts"
                            .formatted(quorum.name(), other.get(), quorum.port(), files.freePorts()));
        }
    }
}
