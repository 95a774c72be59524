package dev.lockstep.cli;

import dev.lockstep.cli.cluster.ClusterRehearsal;
import dev.lockstep.cli.server.ServerProcess;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.regex.Pattern;

/// The training run for the AOT caches: runs typical commands so that the JVM loads and links their
/// classes. Each argument is a Lockstep command line, in which `_` stands for a space within a
/// word, and `\_` for an underscore. The pseudo-command `hosts ADDRESS...` runs a [ClusterRehearsal].
final class Rehearsal {
    private static final Pattern SPACE = Pattern.compile(" ");
    private static final Pattern INNER_SPACE = Pattern.compile("(?<!\\\\)_");

    /// Half of the time for which `StartCaches` waits for the next command's socket.
    private static final Duration CLUSTER_TIMEOUT = Duration.ofMinutes(5);

    private Rehearsal() {}

    /// Standard input is a pipe from the process that directs the training. No server may outlive that process.
    private static void haltAtEndOfInput() {
        try {
            byte[] _ = System.in.readAllBytes();
        } catch (IOException _) {
            // A failed pipe has ended too.
        }
        Runtime.getRuntime().halt(1);
    }

    /// Creates the file `hosts.done` on success. A cluster that fails or hangs does not stop the later commands.
    private static void rehearseCluster(List<String> addresses) throws InterruptedException {
        var _ = Main.commandLine("cluster", "serve");
        Thread cluster = Thread.ofPlatform().daemon().start(() -> {
            try {
                new ClusterRehearsal(addresses).run(Boolean.getBoolean("lockstep.profiled"));
                Files.createFile(Path.of("hosts.done"));
            } catch (IOException | InterruptedException | RuntimeException e) {
                System.err.println("the training of the cluster is incomplete: " + e);
            }
        });
        boolean _ = cluster.join(CLUSTER_TIMEOUT);
    }

    private static void stop(ServerProcess.Server server) {
        try {
            server.closing().close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Runs the commands in order. The last one runs through [Main#main] and ends the process. A server before it is
    /// stopped as soon as it has started.
    public static void main(String[] commands) throws InterruptedException {
        Thread _ = Thread.ofPlatform().daemon().start(Rehearsal::haltAtEndOfInput);
        for (int at = 0; at < commands.length; at++) {
            String[] words = SPACE.splitAsStream(commands[at])
                    .map(word -> INNER_SPACE.matcher(word).replaceAll(" ").replace("\\_", "_"))
                    .toArray(String[]::new);
            if (at == commands.length - 1) {
                Main.main(words);
            } else if (words[0].equals("hosts")) {
                rehearseCluster(List.of(words).subList(1, words.length));
            } else if (ServerProcess.runEmbedded(() -> Main.execute(words), Rehearsal::stop) != 0) {
                throw new IllegalStateException("the training command failed: " + commands[at]);
            }
        }
    }
}
