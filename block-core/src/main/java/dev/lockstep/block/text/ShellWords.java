package dev.lockstep.block.text;

/// Formats the words of a command that a message advises.
public final class ShellWords {
    private ShellWords() {}

    /// Returns a word, quoted for a shell if necessary.
    public static String quoted(String word) {
        return word.matches("[\\w/:,.=+@-]+") ? word : "'" + word.replace("'", "'\\''") + "'";
    }
}
