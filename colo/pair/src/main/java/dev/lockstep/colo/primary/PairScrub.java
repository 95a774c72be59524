package dev.lockstep.colo.primary;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Loop;
import dev.lockstep.scrub.Scrub;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubRecord.Pass;
import dev.lockstep.scrub.ScrubSettings;
import dev.lockstep.scrub.ScrubStatus;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Scrubs a pair or members outside a cluster while this node is the primary. Thread-safe.
///
/// Each node keeps the record in a file. The primary sends its own to the peers in sync, so that its successor
/// continues the schedule and knows the differences. Times decide nothing there, because the clocks may differ.
public final class PairScrub implements Scrub.Disk, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final String SHARE = "x-scrub-record";
    private static final Duration POLL_INTERVAL = Duration.ofSeconds(1);
    private static final Duration SHARE_TIMEOUT = Duration.ofSeconds(5);

    /// When a node scrubs, and what it repairs.
    ///
    /// @param repairs whether a vote overwrites a copy. A block that fails its checksum is rewritten in any case
    public record Settings(ScrubSettings schedule, boolean repairs) {}

    /// @param text as [ScrubRecord#format] returns it
    record Shared(String text) {}

    private final Scrub scrub = new Scrub(this, InstantSource.system());
    private final String name;
    private final Path state;
    private final Path file;
    private final boolean repairs;
    private final Supplier<Optional<PrimaryExecutor>> primary;
    private final MemberAddresses addresses;
    private final Loop loop;

    /// The record that each session in sync has received. Only the loop uses it.
    private final Map<AttachedPeer, ScrubRecord> shared = new HashMap<>();

    private volatile ScrubRecord stored = ScrubRecord.NONE;
    private volatile boolean isClosed;

    /// The pass of `colo verify`.
    private volatile Pass requested = Pass.NEW;

    /// Reads the record beside a state file, and starts the schedule.
    ///
    /// @param primary supplies the node's executor while it is the primary
    public PairScrub(
            String name,
            Path state,
            Settings settings,
            Supplier<Optional<PrimaryExecutor>> primary,
            MemberAddresses addresses) {
        this.name = name;
        this.state = state;
        this.primary = primary;
        this.addresses = addresses;
        repairs = settings.repairs;
        file = state.resolveSibling(state.getFileName() + ".scrub");
        try {
            stored = ScrubRecord.parse(Files.exists(file) ? Files.readString(file) : "");
        } catch (IOException e) {
            LOG.warn("{}: cannot read {}, so the disk is scrubbed again: {}", name, file, FileErrors.reason(e));
        }
        scrub.schedule(settings.schedule);
        loop = Loop.startAfter(POLL_INTERVAL, "colo-scrub", LOG, () -> {
            scrub.advance();
            share();
            return POLL_INTERVAL;
        });
    }

    /// Returns the command that receives the primary's record.
    public Command<?> command() {
        return Command.action(SHARE, "Stores the primary's record of scrubs.", Shared.class, it -> {
            if (primary.get().isEmpty()) {
                scrub.replace(ScrubRecord.parse(it.text));
            }
        });
    }

    private void share() throws InterruptedException {
        List<AttachedPeer> peers =
                primary.get().map(it -> it.pair().peersInSync()).orElse(List.of());
        ScrubRecord record = stored;
        shared.keySet().retainAll(peers);
        for (AttachedPeer peer : peers) {
            if (!record.equals(shared.getOrDefault(peer, ScrubRecord.NONE)) && send(peer, record)) {
                shared.put(peer, record);
            }
        }
    }

    /// Returns whether the peer has answered. An earlier release rejects the command.
    private boolean send(AttachedPeer peer, ScrubRecord record) throws InterruptedException {
        try (QmpClient client = addresses.require(peer.member).connect(SHARE_TIMEOUT, new QmpClient.Listener() {})) {
            var _ = client.execute(SHARE, Json.of(new Shared(record.format())), SHARE_TIMEOUT);
            return true;
        } catch (IOException e) {
            LOG.debug("{}: cannot send the record of scrubs to {}: {}", name, peer.member, e.getMessage());
            return e instanceof QmpException;
        }
    }

    public ScrubStatus status() {
        return scrub.status();
    }

    /// Notes a step of `colo verify`. Consecutive steps over the whole disk count as a scrub.
    public void countVerification(long offset, VerifyStep result) {
        Pass before = offset == 0 ? Pass.NEW : requested;
        if (before.endBytes() == offset && obstacle() == null) {
            Scrub.Step step = extend(before, result);
            requested = step.isLast() ? Pass.NEW : step.pass();
            if (step.isLast()) {
                scrub.complete(step.pass());
            }
        }
    }

    private static Scrub.Step extend(Pass pass, VerifyStep step) {
        long end = step.verified().endBytes();
        return new Scrub.Step(
                pass.plus(end, step.repairedBytes(), step.differingBytes() + step.lostBytes(), List.of()),
                step.dataBytes(),
                end >= step.verified().diskBytes());
    }

    @Override
    public String name() {
        return name;
    }

    @Override
    public ScrubRecord load() {
        return stored;
    }

    @Override
    public void store(ScrubRecord record) {
        if (isClosed) {
            return;
        }
        stored = record;
        try {
            AtomicFile.replace(file, temporary -> {
                Files.writeString(temporary, record.format() + "\n");
                SideFiles.copyAccess(state, temporary);
            });
        } catch (IOException e) {
            LOG.warn("{}: cannot store the record of scrubs in {}: {}", name, file, FileErrors.reason(e));
        }
        loop.wake();
    }

    /// A comparison without the member that differs would clear a known difference.
    @Override
    public @Nullable String obstacle() {
        PrimaryExecutor executor = primary.get().orElse(null);
        if (executor == null) {
            return "the primary scrubs the disk";
        }
        int copies = executor.pair().peersInSync().size() + 1;
        if (copies < 2 || executor.progress().isPresent()) {
            return "scrubbing waits until a second copy is in sync and no resync runs";
        }
        return copies < executor.memberCount() && stored.differingBytes() > 0
                ? "the copies have differed, so scrubbing waits until all are in sync"
                : null;
    }

    @Override
    public Scrub.Step step(Pass pass, long dataBytesMax) throws BlockException {
        PrimaryExecutor executor = primary.get()
                .orElseThrow(() -> new BlockException(BlockException.Kind.GONE, "this node is no longer the primary"));
        var request = new VerifyRequest(pass.endBytes(), repairs, Voters.ALL, Optional.empty(), dataBytesMax);
        return extend(pass, executor.compare(request));
    }

    /// Stores the progress. It does not wait for a step, whose result is dropped.
    @Override
    public void close() {
        loop.stop();
        scrub.save();
        isClosed = true;
    }
}
