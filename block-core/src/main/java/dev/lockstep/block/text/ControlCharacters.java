package dev.lockstep.block.text;

import java.nio.charset.StandardCharsets;

/// Keeps a name inside a message from starting a line of its own, or from controlling the terminal.
public final class ControlCharacters {
    private ControlCharacters() {}

    /// Returns a text as one line: a newline becomes `\n`, and each UTF-8 byte of another control character an octal
    /// escape such as `\033`. Backslashes stay, so that escaping a text again does not change it.
    public static String escape(String text) {
        StringBuilder line = new StringBuilder();
        for (int point : text.codePoints().toArray()) {
            switch (Character.getType(point)) {
                case Character.CONTROL, Character.FORMAT, Character.LINE_SEPARATOR, Character.PARAGRAPH_SEPARATOR -> {
                    for (byte each : Character.toString(point).getBytes(StandardCharsets.UTF_8)) {
                        line.append(each == '\n' ? "\\n" : "\\%03o".formatted(each));
                    }
                }
                default -> line.appendCodePoint(point);
            }
        }
        return line.toString();
    }
}
