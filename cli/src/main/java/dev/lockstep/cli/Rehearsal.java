package dev.lockstep.cli;

import java.io.IOException;
import java.util.regex.Pattern;

/// The training run for the AOT caches: runs typical commands so that the JVM loads and links their
/// classes. Each argument is a Lockstep command line, in which `_` stands for a space within a
/// word.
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

    /// Runs the commands in order. The last one runs through [Main#main] and ends the process.
    public static void main(String[] commands) {
        Thread _ = Thread.ofPlatform().daemon().start(Rehearsal::haltAtEndOfInput);
        for (int at = 0; at < commands.length; at++) {
            String[] words = SPACE.splitAsStream(commands[at])
                    .map(word -> word.replace('_', ' '))
                    .toArray(String[]::new);
            if (at == commands.length - 1) {
                Main.main(words);
            } else if (Main.commandLine(words).execute(words) != 0) {
                throw new IllegalStateException("the training command failed: " + commands[at]);
            }
        }
    }
}
