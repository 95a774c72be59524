package dev.lockstep.cli.common;

import dev.lockstep.block.text.ControlCharacters;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/// The program's `System.err`. It escapes the control characters in a line of `println` and in the arguments of
/// `printf`, so that no name starts a line of its own. `print` writes its text unchanged. Thread-safe.
///
/// A text that begins with a carriage return and does not end its line is a progress display. Other lines, such as
/// those of the log, appear above it until `println()` ends it.
public final class StandardError extends PrintStream {
    /// The progress display in the current line, with its carriage return; empty if there is none. Guarded by `this`.
    private String progress = "";

    public StandardError(OutputStream target) {
        super(target, true, StandardCharsets.UTF_8);
    }

    @Override
    public void print(@Nullable String value) {
        String text = String.valueOf(value);
        synchronized (this) {
            if (progress.isEmpty() || text.startsWith("\r")) {
                progress = text.startsWith("\r") && !text.endsWith("\n") ? text : "";
                super.print(text);
            } else {
                String erasure = "\r" + " ".repeat(progress.length() - 1) + "\r";
                progress = text.endsWith("\n") ? progress : "";
                super.print(erasure + text + progress);
            }
        }
    }

    @Override
    public void println() {
        synchronized (this) {
            progress = "";
            super.println();
        }
    }

    @Override
    public void println(@Nullable String line) {
        print(CalledAs.PROCESS.translate(ControlCharacters.escape(String.valueOf(line))) + "\n");
    }

    @Override
    public PrintStream printf(String format, @Nullable Object... arguments) {
        print(format.formatted(Arrays.stream(arguments)
                .map(it -> it instanceof Number ? it : ControlCharacters.escape(String.valueOf(it)))
                .toArray()));
        return this;
    }
}
