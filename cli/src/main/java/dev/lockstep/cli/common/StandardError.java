package dev.lockstep.cli.common;

import dev.lockstep.block.text.ControlCharacters;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/// The program's `System.err`. It escapes the control characters in a line of `println` and in the arguments of
/// `printf`, so that no name starts a line of its own. `print` writes its text unchanged. Thread-safe.
public final class StandardError extends PrintStream {
    public StandardError() {
        super(new FileOutputStream(FileDescriptor.err), true, StandardCharsets.UTF_8);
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
