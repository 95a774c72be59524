package dev.lockstep.colo.volume;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.control.ondemand.ClientProcess;
import dev.lockstep.unix.ProcessIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Keeps a client process in its [ClientGroup] when it reconnects, so that a deposed guest cannot take the volume back.
///
/// QEMU reconnects by itself, so it is bound to its group from its first write. Any other process may be a relay, or
/// may open the volume afresh, so it is bound only if its connection breaks after the group has lost ownership. A
/// binding ends with a clean disconnect or with the process. A mount is bound by its [MountName] instead. Thread-safe.
///
/// **Format:** one line for each process, with its group, the group's term and its [ProcessIdentity], or `mount ID`.
final class WriterProcesses {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Pattern LINE = Pattern.compile("([0-9a-f]{32}) (\\d{1,18}) (.*)");
    private static final String MOUNT = "mount ";

    /// The other end of a connection.
    ///
    /// @param process returns null if the process is unknown; it may block
    /// @param mount null for another client
    record Origin(
            Supplier<@Nullable ProcessHandle> process,
            BooleanSupplier hasClosedCleanly,
            BooleanSupplier hasHungUp,
            @Nullable MountName mount) {
        static final Origin UNKNOWN = new Origin(() -> null, () -> true, () -> false, null);
    }

    /// A client process.
    ///
    /// @param reconnects whether it is known to reconnect by itself
    record Client(String identity, boolean reconnects) {
        /// Returns the process of a connection; empty if it is unknown. It may block.
        static Optional<Client> of(Origin origin) {
            if (origin.mount() != null) {
                return Optional.of(new Client(MOUNT + origin.mount().id(), true));
            }
            ProcessHandle process = origin.process().get();
            return process == null
                    ? Optional.empty()
                    : ProcessIdentity.of((int) process.pid())
                            .map(identity -> new Client(identity, ClientProcess.isKnownClient(process)));
        }
    }

    private final @Nullable Path file;
    private final Map<String, ClientGroup> groups = new ConcurrentHashMap<>();

    /// Lets one thread at a time write the file.
    private final ReentrantLock storing = new ReentrantLock();

    /// Loads the bindings of an earlier run.
    ///
    /// @param file null to keep them only in memory
    WriterProcesses(@Nullable Path file, Supplier<String> host) {
        this.file = file;
        if (file == null) {
            return;
        }
        Map<Nonce, ClientGroup> restored = new HashMap<>();
        try {
            for (String line : FileCalls.call(() -> Files.readAllLines(file))) {
                Matcher fields = LINE.matcher(line);
                if (fields.matches() && mayReturn(fields.group(3))) {
                    long term = Long.parseLong(fields.group(2));
                    groups.put(
                            fields.group(3),
                            restored.computeIfAbsent(
                                    Nonce.parse(fields.group(1)), id -> new ClientGroup(host, id, term)));
                }
            }
        } catch (NoSuchFileException _) {
            // No guest was running.
        } catch (IOException e) {
            LOG.warn("cannot read {}, so a deposed guest may take the volume back: {}", file, e.getMessage());
        }
    }

    /// A mount outlives the process that serves it.
    private static boolean mayReturn(String identity) {
        return identity.startsWith(MOUNT)
                || ProcessIdentity.findRunning(identity).isPresent();
    }

    /// Returns the group that has owned the volume last, or null if no process is bound.
    @Nullable
    ClientGroup newestGroup() {
        return groups.values().stream()
                .max(Comparator.comparingLong(ClientGroup::term))
                .orElse(null);
    }

    Optional<ClientGroup> groupOf(Client client) {
        return Optional.ofNullable(groups.get(client.identity()));
    }

    /// Binds a process that reconnects, before its first write. It may block.
    void beginWriting(Client client, ClientGroup group) {
        if (client.reconnects() && groups.putIfAbsent(client.identity(), group) == null) {
            store();
        }
    }

    /// Binds a process whose connection has broken, if it is deposed. It does not block.
    void connectionBroke(Client client, ClientGroup group) {
        if (group.isRevoked() && groups.putIfAbsent(client.identity(), group) == null) {
            Thread.startVirtualThread(this::store);
        }
    }

    /// Ends the binding of a process that has closed the volume. It does not block.
    void release(Client client) {
        if (groups.remove(client.identity()) != null) {
            Thread.startVirtualThread(this::store);
        }
    }

    private void store() {
        storing.lock();
        try {
            groups.keySet().removeIf(identity -> !mayReturn(identity));
            StringBuilder text = new StringBuilder();
            groups.forEach((identity, group) -> text.append(group.id() + " " + group.term() + " " + identity + "\n"));
            if (file != null && text.isEmpty()) {
                boolean _ = FileCalls.call(() -> Files.deleteIfExists(file));
            } else if (file != null) {
                AtomicFile.replace(file, text.toString());
            }
        } catch (IOException e) {
            LOG.warn(
                    "cannot write {}, so after a restart a deposed guest may take the volume back: {}",
                    file,
                    e.getMessage());
        } finally {
            storing.unlock();
        }
    }
}
