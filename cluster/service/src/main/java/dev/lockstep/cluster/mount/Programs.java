package dev.lockstep.cluster.mount;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;

/// Runs the system's programs. All I/O on a mapped device happens in them: a thread of the mount server that waited
/// for its own process could not be killed.
public final class Programs {
    /// @param output standard output and standard error
    record Result(int status, String output) {}

    private Programs() {}

    static Process start(String... command) throws IOException {
        try {
            return new ProcessBuilder(command).redirectErrorStream(true).start();
        } catch (IOException e) {
            throw new IOException("cannot run %s; install the package that has it".formatted(command[0]), e);
        }
    }

    /// Closes a program's input, and waits for its end.
    static Result finish(Process process) throws IOException, InterruptedException {
        process.getOutputStream().close();
        try (InputStream stream = process.getInputStream()) {
            String output = new String(stream.readAllBytes(), StandardCharsets.UTF_8);
            return new Result(process.waitFor(), output.strip());
        }
    }

    /// Runs a program that must succeed, and returns its output.
    public static String run(String... command) throws IOException, InterruptedException {
        Result result = finish(start(command));
        if (result.status() != 0) {
            throw new IOException(
                    "%s has failed (%s)".formatted(command[0], result.output().replaceAll("\\s+", " ")));
        }
        return result.output();
    }
}
