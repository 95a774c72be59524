package dev.lockstep.block.text;

/// Formats the words of a command that a message advises.
public final class ShellWords {
    private ShellWords() {}

    /// Returns a value as one word on one line, quoted for a shell if necessary.
    public static String quoted(Object value) {
        String word = value.toString();
        if (!ControlCharacters.escape(word).equals(word)) {
            // A shell without $'...' would end the quotation at \'.
            return "$'" + ControlCharacters.escape(word.replace("\\", "\\\\").replace("'", "\\047")) + "'";
        }
        // Final punctuation would be taken for that of the message.
        return word.matches("[\\w/:,.=+@-]*[\\w/]") ? word : "'" + word.replace("'", "'\\''") + "'";
    }
}
