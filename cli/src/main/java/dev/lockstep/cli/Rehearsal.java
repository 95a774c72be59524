package dev.lockstep.cli;

import java.util.regex.Pattern;

/// The training run for the AOT caches: runs typical commands so that the JVM loads and links their
/// classes. Each argument is a Lockstep command line, in which `_` stands for a space within a
/// word.
final class Rehearsal {
    private static final Pattern SPACE = Pattern.compile(" ");

    private Rehearsal() {}

    /// Runs the commands in order. The last one runs through [Main#main] and ends the process.
    public static void main(String[] commands) {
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
