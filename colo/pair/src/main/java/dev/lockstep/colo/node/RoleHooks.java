package dev.lockstep.colo.node;

import dev.lockstep.colo.Status;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs `--on-promote` and `--on-demote` in the background, one at a time and in the order of the role changes.
final class RoleHooks implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.pair");

    private final NodeOptions options;
    private final @Nullable Fence fence;
    private final ExecutorService runner = Executors.newSingleThreadExecutor(
            Thread.ofVirtual().name("colo-hook").factory());
    private final CountDownLatch listening = new CountDownLatch(1);
    private volatile Status.@Nullable Hook last;

    RoleHooks(NodeOptions options, @Nullable Fence fence) {
        this.options = options;
        this.fence = fence;
    }

    /// Lets hooks run. Until the export listens, a guest that a hook starts could not connect.
    void enable() {
        listening.countDown();
    }

    Status.@Nullable Hook last() {
        return last;
    }

    /// Queues the hook for a role change, if there is one. It does not block.
    void run(ReplicaState node, Action.RoleChanged change) {
        String command = options.hooks.get(change.role());
        if (command == null) {
            // The result of an earlier hook belongs to the other role.
            runner.execute(() -> last = null);
            return;
        }
        RoleChange cause = change.cause();
        boolean fenced =
                change.role() == Role.PRIMARY && cause == RoleChange.FAILOVER && fence != null && fence.hasFenced();
        Map<String, String> environment = Map.ofEntries(
                Map.entry("LOCKSTEP_PAIR", options.name),
                Map.entry("LOCKSTEP_ROLE", change.role().name().toLowerCase(Locale.ROOT)),
                Map.entry("LOCKSTEP_CAUSE", cause.label()),
                Map.entry("LOCKSTEP_TRIGGER", cause.trigger()),
                Map.entry("LOCKSTEP_PLANNED", cause.isPlanned() ? "yes" : "no"),
                Map.entry("LOCKSTEP_FENCED", fenced ? "yes" : "no"),
                Map.entry("LOCKSTEP_REASON", change.reason()),
                Map.entry("LOCKSTEP_MODE", node.mode().label()),
                Map.entry("LOCKSTEP_EPOCH", Long.toString(node.epoch())),
                Map.entry("LOCKSTEP_EXPORT", options.export.toString()),
                Map.entry("LOCKSTEP_MONITOR", options.monitor.toString()),
                Map.entry("LOCKSTEP_PEER", peers(node)));
        runner.execute(() -> run(change.role() == Role.PRIMARY ? "on-promote" : "on-demote", command, environment));
    }

    /// Returns the monitors of the other nodes, separated by spaces.
    private String peers(ReplicaState node) {
        if (!node.hasMembers()) {
            return options.peer == null ? "" : options.peer.monitor().toString();
        }
        return node.memberList().stream()
                .filter(member -> !node.name().equals(Optional.of(member.name())))
                .map(Member::monitor)
                .collect(Collectors.joining(" "));
    }

    private void run(String name, String command, Map<String, String> environment) {
        try {
            listening.await();
            last = new Status.Hook(name, "running", null);
            HookRunner.runShell(command, environment, options.hookTimeout);
            last = new Status.Hook(name, "succeeded", null);
            LOG.info("{}: the {} hook succeeded", options.name, name);
        } catch (IOException | RuntimeException e) {
            last = new Status.Hook(name, "failed", e.getMessage());
            LOG.warn("{}: the {} hook failed: {}", options.name, name, e.getMessage());
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    /// Kills a hook that is running, and drops those that wait.
    @Override
    public void close() {
        List<Runnable> _ = runner.shutdownNow();
        runner.close();
    }
}
