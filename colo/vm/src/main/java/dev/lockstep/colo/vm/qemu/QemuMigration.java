package dev.lockstep.colo.vm.qemu;

import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The QMP commands that start, drive and end QEMU's COLO migration.
///
/// @param interval the longest time between two checkpoints
public record QemuMigration(Qemu qemu, Duration interval) {
    /// COLO's own capabilities, in the order in which QEMU accepts them.
    private static final List<String> REQUIRED = List.of("return-path", "x-colo");

    /// The capabilities that change neither the stream's format nor the order of its messages.
    private static final Set<String> HARMLESS = Set.of("events", "validate-uuid");

    /// The states of `query-migrate` in which no migration runs; empty if there has been none.
    private static final Set<String> ENDED = Set.of("", "none", "completed", "failed", "cancelled");

    private static final long UNLIMITED_BYTES_PER_SECOND = 1L << 40;

    /// QEMU's default for the pause at the end of the first copy.
    private static final long DOWNTIME_MILLIS = 300;

    /// Checks that the guest can be replicated, and enables COLO.
    ///
    /// @param disks the node names of the pair's disks
    public void enable(List<String> disks) throws IOException, InterruptedException {
        String target = qemu.execute("query-target").path("arch").asString();
        if (!target.equals("x86_64") && !target.equals("i386")) {
            throw new Unsupported("only x86 guests can be protected, and this QEMU emulates " + target);
        }
        LocalState.requireNone(qemu, disks);
        for (JsonNode capability : qemu.execute("query-migrate-capabilities")) {
            String name = capability.path("capability").asString();
            if (capability.path("state").asBoolean() && !REQUIRED.contains(name) && !HARMLESS.contains(name)) {
                throw new Unsupported("QEMU's migration capability '%s' is not supported; turn it off".formatted(name));
            }
        }
        JsonNode blocker = qemu.execute("query-migrate").path("blocked-reasons").path(0);
        if (blocker.isString()) {
            throw new Unsupported(
                    "QEMU cannot migrate this guest (%s); remove that device".formatted(blocker.asString()));
        }
        if (!qemu.execute("query-migrate-parameters")
                .path("tls-creds")
                .asString()
                .isEmpty()) {
            throw new Unsupported(
                    "QEMU's migration parameter 'tls-creds' is set; clear it, because the stream uses the pair's TLS");
        }
        ObjectNode arguments = Json.object();
        ArrayNode list = arguments.putArray("capabilities");
        REQUIRED.forEach(name -> list.addObject().put("capability", name).put("state", true));
        try {
            JsonNode _ = qemu.execute("migrate-set-capabilities", arguments);
        } catch (QmpException e) {
            throw new Unsupported(
                    "QEMU cannot enable COLO (%s); use a build with replication support".formatted(e.description()));
        }
    }

    /// Whether the guest has to be paused while its memory is first copied.
    ///
    /// Under TCG, QEMU 11.1 does not write-protect pages again if a scan of its dirty log finds only pages
    /// that are still to be sent. It then misses later writes to them, and the standby guest gets stale
    /// memory. Only a live first copy scans with pages still to be sent.
    public boolean losesLiveWrites() throws IOException, InterruptedException {
        return isEmulated();
    }

    /// Returns what pauses a standby guest after it has loaded a checkpoint. Its work would be discarded.
    public Task.Action standbyPause() throws IOException, InterruptedException {
        return isEmulated() ? this::dropTranslatedCode : () -> qemu.execute("stop");
    }

    private boolean isEmulated() throws IOException, InterruptedException {
        return !qemu.execute("query-kvm").path("enabled").asBoolean();
    }

    /// Empties TCG's cache of translated code, and leaves the guest paused.
    ///
    /// QEMU 11.1 keeps that cache when it loads a checkpoint, so the standby guest would execute code that
    /// the checkpoint has replaced. Only `loadvm` empties it, even if it then fails, as it does here.
    /// COLO cannot start from the state in which `loadvm` leaves the guest.
    private void dropTranslatedCode() throws IOException, InterruptedException {
        String _ = qemu.executeHuman("loadvm lockstep-no-such-snapshot");
        JsonNode _ = qemu.execute("cont");
        JsonNode _ = qemu.execute("stop");
    }

    /// Starts to send the guest to a listening socket.
    public void send(Path socket) throws IOException, InterruptedException {
        setParameters(Json.object()
                .put("x-checkpoint-delay", interval.toMillis())
                .put("downtime-limit", DOWNTIME_MILLIS)
                .put("max-bandwidth", UNLIMITED_BYTES_PER_SECOND));
        boolean _ = qemu.takeColoExit();
        JsonNode _ = qemu.execute("migrate", channel(socket));
    }

    /// Starts to listen for the guest.
    public void receive(Path socket) throws IOException, InterruptedException {
        JsonNode _ = qemu.execute("migrate-incoming", channel(socket));
    }

    private static ObjectNode channel(Path socket) {
        ObjectNode arguments = Json.object();
        arguments
                .putArray("channels")
                .addObject()
                .put("channel-type", "main")
                .putObject("addr")
                .put("transport", "socket")
                .put("type", "unix")
                .put("path", socket.toString());
        return arguments;
    }

    /// Allows a longer pause with each pass over the memory, so that the first copy of a busy guest ends.
    public void relaxDowntime() throws IOException, InterruptedException {
        long passes = qemu.execute("query-migrate")
                .path("ram")
                .path("dirty-sync-count")
                .asLong();
        setParameters(Json.object().put("downtime-limit", DOWNTIME_MILLIS * Math.clamp(passes - 2, 1, 1000)));
    }

    /// Makes the primary's QEMU take a checkpoint now, which it does whenever the interval is set.
    public void checkpoint() throws IOException, InterruptedException {
        setParameters(Json.object().put("x-checkpoint-delay", interval.toMillis()));
    }

    private void setParameters(ObjectNode parameters) throws IOException, InterruptedException {
        JsonNode _ = qemu.execute("migrate-set-parameters", parameters);
    }

    /// Takes one step towards running without COLO, and returns whether that is complete. The stream is closed.
    ///
    /// @param wake whether QEMU may be waiting for the next checkpoint, and so does not see the closed stream
    public boolean leave(boolean wake) throws IOException, InterruptedException {
        // An earlier failover request would race with QEMU's COLO thread.
        if (qemu.takeColoExit()) {
            JsonNode _ = qemu.execute("x-colo-lost-heartbeat");
        }
        String status = qemu.execute("query-migrate").path("status").asString();
        if (wake && status.equals("colo")) {
            checkpoint();
        }
        return ENDED.contains(status)
                && !qemu.execute("query-status").path("status").asString().equals("colo");
    }
}
