package dev.lockstep.repagent.agent;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.unix.ProcessIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Supplier;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Remembers the local processes that use a disk, across restarts of the agent. An idle QEMU reconnects only at its
/// next request, so a guest from before a failover can be running without a connection. One thread updates it.
///
/// **Format:** one line for each process, with its [ProcessIdentity].
final class GuestProcesses {
    static final String SUFFIX = ".guests";

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// How long a process stays in the file after its connection has ended. A stop disconnects the clients first.
    private static final Duration STOP_TIME = Duration.ofSeconds(30);

    private final Supplier<Path> log;
    private final Map<Integer, Deadline> recent = new HashMap<>();
    private List<String> stored;
    private Optional<String> reported = Optional.empty();

    /// The running processes of an earlier run that have not connected since. The list is replaced, never modified.
    private volatile List<Integer> absent = List.of();

    /// Loads the file beside a write-intent bitmap.
    GuestProcesses(Supplier<Path> log) {
        this.log = log;
        stored = read();
        // The program that has started this agent is not a forgotten guest.
        absent = stored.stream()
                .flatMap(line -> ProcessIdentity.findRunning(line).stream())
                .filter(id -> id != Libc.call("getpid") && id != Libc.call("getppid"))
                .toList();
    }

    private Path file() {
        return Path.of(log.get() + SUFFIX);
    }

    private List<String> read() {
        try {
            return Files.readAllLines(file());
        } catch (NoSuchFileException _) {
            return List.of();
        } catch (IOException e) {
            LOG.warn("cannot read {}, so a failback may miss an idle guest: {}", file(), e.getMessage());
            return List.of();
        }
    }

    private boolean isStored(int id) {
        return ProcessIdentity.of(id).filter(stored::contains).isPresent();
    }

    /// Records the processes that are connected now. The file needs no sync, because a reboot ends them all.
    void update(Set<Integer> connected) {
        absent = absent.stream()
                .filter(id -> !connected.contains(id) && isStored(id) && !Files.notExists(file()))
                .toList();
        recent.values().removeIf(Deadline::hasPassed);
        connected.forEach(id -> recent.put(id, Deadline.after(STOP_TIME)));
        Set<Integer> all = new HashSet<>(absent);
        all.addAll(recent.keySet());
        List<String> lines = all.stream()
                .sorted()
                .flatMap(id -> ProcessIdentity.of(id).stream())
                .toList();
        if (!lines.equals(stored)) {
            stored = lines;
            try {
                Object _ = FileCalls.call(() -> lines.isEmpty()
                        ? Files.deleteIfExists(file())
                        : Files.write(SideFiles.createIfMissing(file()), lines));
            } catch (IOException e) {
                LOG.warn("cannot write {}, so a failback may miss an idle guest: {}", file(), e.getMessage());
            }
        }
    }

    /// Returns the [#problem] if it has changed since the last call. Called by the updating thread.
    Optional<String> takeNewProblem() {
        Optional<String> before = reported;
        reported = problem();
        return reported.equals(before) ? Optional.empty() : reported;
    }

    /// Describes a process that may reconnect, and the remedy. Thread-safe.
    Optional<String> problem() {
        return absent.stream()
                .findFirst()
                .map(id -> ("process %d used a disk before the agent restarted, and may reconnect. Stop it. If it has "
                                + "closed the disk, delete %s instead")
                        .formatted(id, file()));
    }
}
