package dev.lockstep.cli;

import dev.lockstep.cli.cluster.ClusterRehearsal;
import java.io.IOException;
import java.util.List;
import java.util.regex.Pattern;

/// The training run for the AOT caches: runs typical commands so that the JVM loads and links their
/// classes. Each argument is a Lockstep command line, in which `_` stands for a space within a
/// word. The pseudo-command `hosts ADDRESS...` runs a [ClusterRehearsal].
final class Rehearsal {
    private static final Pattern SPACE = Pattern.compile(" ");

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

    private static void rehearseCluster(List<String> addresses) throws IOException, InterruptedException {
        var _ = Main.commandLine("cluster", "serve");
        ClusterRehearsal cluster = new ClusterRehearsal(addresses);
        try {
            cluster.run(Boolean.getBoolean("lockstep.profiled"));
        } catch (IOException e) {
            // On a busy machine the hosts can time out. The cache then only lacks some classes.
            System.err.println("the training of the cluster is incomplete: " + e.getMessage());
        }
    }

    /// Runs the commands in order. The last one runs through [Main#main] and ends the process.
    public static void main(String[] commands) throws IOException, InterruptedException {
        Thread _ = Thread.ofPlatform().daemon().start(Rehearsal::haltAtEndOfInput);
        for (int at = 0; at < commands.length; at++) {
            String[] words = SPACE.splitAsStream(commands[at])
                    .map(word -> word.replace('_', ' '))
                    .toArray(String[]::new);
            if (at == commands.length - 1) {
                Main.main(words);
            } else if (words[0].equals("hosts")) {
                rehearseCluster(List.of(words).subList(1, words.length));
            } else if (Main.commandLine(words).execute(words) != 0) {
                throw new IllegalStateException("the training command failed: " + commands[at]);
            }
        }
    }
}
