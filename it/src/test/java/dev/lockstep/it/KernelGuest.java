package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.TimeLimits;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/// An emulated machine with Debian 13's kernel, for testing the kernel's NBD client. Its shell runs one command at
/// a time. The host's loopback address is [#HOST] in the guest.
public final class KernelGuest implements AutoCloseable {
    /// The guest's address for this machine.
    public static final String HOST = "10.0.2.2";

    /// The guest boots in 4 s, and is about a hundred times slower than the host.
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(2);

    private static final String END = "#status ";

    /// The kernels for the tests of what Lockstep assumes about a driver.
    public enum Kernel {
        DEBIAN_13,
        /// That of this machine's Debian release. It also has FUSE and loop devices.
        HOST_RELEASE;

        /// Returns the kernels of the running tier.
        public static List<Kernel> ofTier() {
            return Rounds.isSoak() ? List.of(values()) : List.of(DEBIAN_13);
        }
    }

    /// The kernel of [Kernel#HOST_RELEASE] is downloaded on first use.
    private static final Duration DOWNLOAD_TIMEOUT = Duration.ofMinutes(5);

    private final Process process;
    private final Path messages;
    private final Duration timeout;
    private final Writer shell;
    private final BlockingQueue<String> lines = new LinkedBlockingQueue<>();

    private KernelGuest(Process process, Path messages, Duration timeout) {
        this.timeout = timeout;
        this.process = process;
        this.messages = messages;
        this.shell = process.outputWriter(StandardCharsets.UTF_8);
        Thread.ofPlatform().daemon().start(this::drain);
    }

    /// Boots a guest with additional QEMU options, and returns once its shell listens.
    public static KernelGuest boot(String... options) {
        return start(options).awaitShell();
    }

    /// Boots a guest with a chosen kernel and additional QEMU options, and returns once its shell listens.
    public static KernelGuest boot(Kernel kernel, String... options) {
        if (kernel == Kernel.DEBIAN_13) {
            return boot(options);
        }
        Peer.run(new ProcessBuilder(Debian13.RIGS.resolve("nfs-root").toString()), DOWNLOAD_TIMEOUT)
                .expectSuccess();
        return boot(
                Stream.concat(Stream.of("--host-release"), Stream.of(options)).toArray(String[]::new));
    }

    /// Starts QEMU with additional options and does not wait for a boot, as for the destination of a migration.
    public static KernelGuest start(String... options) {
        Debian13.program("qemu-system-x86_64");
        return startRig("guest", ANSWER_TIMEOUT, options);
    }

    /// Boots another guest of `it/rigs`, and returns once its shell listens.
    ///
    /// @param timeout the longest wait for a line of output
    public static KernelGuest bootRig(String rig, Duration timeout, String... arguments) {
        return startRig(rig, timeout, arguments).awaitShell();
    }

    private KernelGuest awaitShell() {
        assertEquals("ready", nextLine("the boot"));
        return this;
    }

    private static KernelGuest startRig(String rig, Duration timeout, String... options) {
        List<String> command =
                new ArrayList<>(List.of(Debian13.RIGS.resolve(rig).toString()));
        command.addAll(List.of(options));
        try {
            Path messages = Files.createTempFile("guest", ".log");
            return new KernelGuest(
                    new ProcessBuilder(command).redirectError(messages.toFile()).start(), messages, timeout);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Runs a command that must succeed, and returns what it printed.
    public String run(String command) {
        try {
            shell.write("{ " + command + "\n} </dev/null; echo \"" + END + "$?\"\n");
            shell.flush();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        StringBuilder output = new StringBuilder();
        String line = nextLine(command);
        for (; !line.startsWith(END); line = nextLine(command)) {
            output.append(line).append('\n');
        }
        String status = line.substring(END.length());
        assertEquals("0", status, () -> command + "\n" + output + transcript());
        return output.toString();
    }

    /// Powers the guest off abruptly.
    @Override
    public void close() {
        process.destroyForcibly();
        try {
            process.waitFor();
            Files.deleteIfExists(messages);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private String nextLine(String awaited) {
        try {
            String line = lines.poll(timeout.toSeconds(), TimeUnit.SECONDS);
            if (line == null) {
                String message = "the guest did not answer: " + awaited + "\n" + transcript();
                throw process.isAlive() ? TimeLimits.exceeded(message) : new AssertionError(message);
            }
            return line;
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private String transcript() {
        try {
            return Files.readString(messages, StandardCharsets.ISO_8859_1);
        } catch (NoSuchFileException _) {
            return "it was turned off";
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private void drain() {
        try (BufferedReader reader = process.inputReader(StandardCharsets.UTF_8)) {
            reader.lines().forEach(lines::add);
        } catch (IOException | UncheckedIOException e) {
            lines.add("the guest's output broke: " + e);
        }
        lines.add("the guest has ended: " + transcript());
    }
}
