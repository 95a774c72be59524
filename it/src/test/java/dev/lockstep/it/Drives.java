package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.io.PrintWriter;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/// The drives of one host, which can lose power, fail and hang: `it/rigs/drives`, which lists the commands.
public final class Drives implements AutoCloseable {
    private final Path directory;
    private final Process rig;
    private final PrintWriter commands;

    /// Creates and mounts the drives.
    ///
    /// @param drives each as `NAME=ext4` or `NAME=xfs`
    public Drives(Path directory, long seed, String... drives) throws IOException {
        this.directory = Files.createDirectories(directory);
        List<String> command = new ArrayList<>(
                List.of("python3", Debian13.RIGS.resolve("drives").toString(), directory.toString(), "" + seed));
        command.addAll(List.of(drives));
        rig = new ProcessBuilder(command)
                .redirectError(directory.resolve("log").toFile())
                .start();
        commands = new PrintWriter(rig.outputWriter(), true);
        awaitReply("start");
    }

    /// Runs a command of the rig.
    public void run(String command) {
        commands.println(command);
        awaitReply(command);
    }

    private void awaitReply(String command) {
        try {
            String reply = rig.inputReader().readLine();
            assertEquals("ok", reply, command + ": " + Files.readString(directory.resolve("log")));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Returns the path of a file, such as `NAME/disk`, for a server that [#start] has started.
    public Path inside(String file) {
        return directory.resolve(file);
    }

    /// Returns the path of a file for any other process.
    public Path outside(String file) {
        return Path.of("/proc/%d/root%s".formatted(rig.pid(), inside(file)));
    }

    /// Starts a server that sees the drives.
    ///
    /// @param environment additional variables, each as `NAME=VALUE`, and then any command that runs the server
    public Lockstep start(List<String> environment, String arguments) {
        List<String> command = new ArrayList<>(List.of("-m", "-t", "" + rig.pid(), "env"));
        command.addAll(environment);
        command.add(Lockstep.ROOT.resolve("lockstep").toString());
        command.addAll(List.of(arguments.split(" ")));
        return Lockstep.start(Path.of("nsenter"), command.toArray(String[]::new));
    }

    /// Repairs the drives. They disappear when the last server that uses them has ended.
    @Override
    public void close() {
        commands.close();
        await().atMost(Duration.ofMinutes(1)).until(() -> !rig.isAlive());
    }
}
