package dev.lockstep.hook;

import dev.lockstep.unix.ChildEnvironment;
import java.io.File;
import java.io.IOException;
import java.io.Writer;
import java.lang.ProcessBuilder.Redirect;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/// Runs an operator's command with a time-out.
///
/// The command runs in its own session (`setsid`), with standard output discarded and standard
/// error inherited. Its standard input is a given text, or else `/dev/null`.
/// At the time-out, or if the calling thread is
/// interrupted, all processes of that session and their descendants receive SIGTERM and then
/// SIGKILL, and [#run] returns only after that. Background processes of a command that exits in time
/// keep running.
@SuppressWarnings("InvalidBlockTag")
public final class HookRunner {
    /// How long the processes get to exit after each signal.
    private static final long GRACE_NANOS = TimeUnit.SECONDS.toNanos(2);

    private static final long POLL_NANOS = TimeUnit.MILLISECONDS.toNanos(20);

    private HookRunner() {}

    /// Runs a shell command as [#run] does. Its text may contain a password, so it is passed in the environment, which
    /// other users cannot read. The caller should not log it.
    public static void runShell(String command, Map<String, String> environment, Duration timeout)
            throws IOException, InterruptedException {
        runShell(command, environment, "", timeout);
    }

    /// Runs a shell command with a text on its standard input.
    public static void runShell(String command, Map<String, String> environment, String input, Duration timeout)
            throws IOException, InterruptedException {
        Map<String, String> variables = new HashMap<>(environment);
        variables.put("LOCKSTEP_HOOK", command);
        run(List.of("sh", "-c", "eval \"$LOCKSTEP_HOOK\""), variables, input, timeout);
    }

    /// Runs a program and waits for it.
    ///
    /// @param command the program and its arguments
    /// @param environment variables to add to those of this process
    /// @throws IOException unless it exits with status 0 in time. The message is only the cause, such
    ///     as `exit status 3`; the caller names the hook
    public static void run(List<String> command, Map<String, String> environment, Duration timeout)
            throws IOException, InterruptedException {
        run(command, environment, "", timeout);
    }

    /// Runs a program with a text on its standard input, which it need not read.
    public static void run(List<String> command, Map<String, String> environment, String input, Duration timeout)
            throws IOException, InterruptedException {
        // A child of the JVM is never a process group leader, so setsid does not fork: the session
        // ID is the child's PID.
        List<String> line = new ArrayList<>(List.of("setsid", "--"));
        line.addAll(command);
        ProcessBuilder builder = ChildEnvironment.withoutTuning(new ProcessBuilder(line))
                .redirectInput(input.isEmpty() ? Redirect.from(new File("/dev/null")) : Redirect.PIPE)
                .redirectOutput(Redirect.DISCARD)
                .redirectError(Redirect.INHERIT);
        // systemd accepts notifications only from the server itself, and logs each one from a child.
        builder.environment().keySet().removeAll(Set.of("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"));
        builder.environment().putAll(environment);
        Process process = builder.start();
        if (!input.isEmpty()) {
            Thread _ = Thread.ofPlatform().daemon().name("hook input").start(() -> write(process, input));
        }
        try {
            if (!process.waitFor(timeout)) {
                Set<ProcessHandle> left = killSession(process.toHandle());
                throw new IOException("timed out after %d s%s"
                        .formatted(
                                timeout.toSeconds(),
                                left.isEmpty() ? "" : ", and processes %s could not be killed".formatted(left)));
            }
        } catch (InterruptedException e) {
            Set<ProcessHandle> _ = killSession(process.toHandle());
            throw e;
        }
        if (process.exitValue() != 0) {
            throw new IOException("exit status " + process.exitValue());
        }
    }

    private static void write(Process process, String input) {
        try (Writer writer = process.outputWriter(StandardCharsets.UTF_8)) {
            writer.write(input);
        } catch (IOException _) {
            // The program has closed its input, and its exit status decides.
        }
    }

    /// Returns the processes that are still running, such as those of another user.
    private static Set<ProcessHandle> killSession(ProcessHandle leader) {
        // The leader is signalled first. A shell that outlives its child would run its next command.
        Set<ProcessHandle> running = new LinkedHashSet<>(Set.of(leader));
        refresh(running, leader.pid());
        // SIGTERM comes first because sudo and ssh can pass it on, unlike SIGKILL.
        running.forEach(ProcessHandle::destroy);
        long killAt = System.nanoTime() + GRACE_NANOS;
        while (!running.isEmpty() && System.nanoTime() - killAt < GRACE_NANOS) {
            if (System.nanoTime() - killAt >= 0) {
                running.forEach(ProcessHandle::destroyForcibly);
            }
            LockSupport.parkNanos(POLL_NANOS);
            refresh(running, leader.pid());
        }
        return running;
    }

    /// Adds the members of the session and all descendants, and removes the processes that have exited.
    private static void refresh(Set<ProcessHandle> running, long session) {
        ProcessHandle.allProcesses().filter(each -> sessionOf(each) == session).forEach(running::add);
        running.removeIf(each -> !each.isAlive() || sessionOf(each) < 0);
        running.addAll(running.stream()
                .flatMap(ProcessHandle::descendants)
                .filter(each -> sessionOf(each) >= 0)
                .toList());
    }

    /// Returns the session ID, or -1 if the process has exited or is a zombie.
    private static long sessionOf(ProcessHandle process) {
        try {
            String stat = Files.readString(Path.of("/proc/" + process.pid() + "/stat"), StandardCharsets.ISO_8859_1);
            // After the name in parentheses: state, parent, process group, session.
            String[] fields = stat.substring(stat.lastIndexOf(')') + 1).strip().split(" ", 5);
            return fields.length < 5 || fields[0].equals("Z") ? -1 : Long.parseLong(fields[3]);
        } catch (IOException _) {
            return -1;
        }
    }
}
