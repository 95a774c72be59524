package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// One run of the quorum's server in a [QuorumHistory]. Its upkeep runs only when a move asks for that.
final class HistoryServer {
    final HistoryScheduler scheduler = new HistoryScheduler();
    final QuorumDevice quorum;

    /// The quorum, behind the checks of each request.
    final HistoryDisk disk;

    private final HistoryRig rig;

    /// Opens the quorum on the rig's present host.
    HistoryServer(HistoryRig rig, List<HistoryChild> command, Duration ioTimeout) throws BlockException {
        this.rig = rig;
        HistoryHost host = rig.host;
        var settings = new QuorumSettings(
                rig.layout.options(),
                true,
                true,
                ioTimeout,
                true,
                rig.layout.namesState() ? host.directory.resolve("state") : null,
                null,
                new HostStates(List.of(host.directory)));
        List<ChildSource> sources = command.stream().map(this::source).toList();
        try {
            quorum = new QuorumDevice("q", settings, sources, _ -> {}, site -> ownSite(host, site));
        } catch (UncheckedIOException e) {
            throw new BlockException(BlockException.Kind.IO, "the server is killed", e);
        }
        disk = new HistoryDisk(rig, "quorum", quorum, rig.expected, rig.offset(0));
    }

    ChildSource source(HistoryChild child) {
        return child.source(scheduler, rig::definedChild);
    }

    private ImageSite ownSite(HistoryHost host, ImageSite real) {
        if (rig.isKilled()) {
            // The server would go on to delete a link in the real directory.
            throw new UncheckedIOException(new IOException("killed"));
        }
        return scheduler.schedule(host.site(Path.of(real.toString())));
    }

    void runUpkeepRound() {
        boolean _ = quorum.upkeep.round(true);
    }

    /// Runs `verify --repair`, which may fail while a child has a fault.
    void repair(@Nullable HistoryChild preferred) {
        rig.log.add("repair" + (preferred == null ? "" : " --prefer " + preferred));
        try {
            long undecided = quorum.verify(true, preferred == null ? null : preferred.name(), (_, _) -> {});
            rig.log.add("  %d bytes are undecided".formatted(undecided));
        } catch (BlockException e) {
            rig.log.add("  " + e.getMessage());
        }
    }

    /// Runs `replace --force`.
    void replace(HistoryChild old, HistoryChild next, Progress progress) {
        rig.log.add("replace %s with %s".formatted(old, next));
        try {
            quorum.replace(old.name(), source(next), Preparation.NONE, progress);
        } catch (BlockException e) {
            rig.log.add("  replace: " + e.getMessage());
            Invariant.SERVICE.require(disk.isDeposed || rig.mayFail(), "the replacement fails: %s", e.getMessage());
        }
    }

    Optional<ChildStatus> statusOf(HistoryChild child) {
        return quorum.status().stream()
                .filter(it -> it.name().equals(child.name()))
                .findFirst();
    }

    boolean hasMember(HistoryChild child) {
        return statusOf(child).filter(ChildStatus::isMember).isPresent();
    }

    boolean isHealthy() {
        return quorum.status().stream().allMatch(it -> it.state() == State.IN_SYNC)
                && quorum.stateProblems().isEmpty();
    }

    String describeStatus() {
        List<String> children = quorum.status().stream()
                .map(it -> "\n  %s is %s (rule %s, %d outdated, %d damaged): %s"
                        .formatted(
                                it.name(),
                                it.state(),
                                it.admission(),
                                it.outdatedBytes(),
                                it.damagedBytes(),
                                it.problem()))
                .toList();
        return "%s %s, unchecked: %s".formatted(children, quorum.stateProblems(), quorum.uncheckedBytes());
    }
}
