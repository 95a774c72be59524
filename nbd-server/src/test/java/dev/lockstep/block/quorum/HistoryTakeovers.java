package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.HistoryRig.BLOCK_SECTORS;
import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Polling;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.HistoryRig.Permit;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;

/// The moves of a [QuorumHistory] in which the other host takes the quorum over. A local file stays behind, and
/// returns when the fault ends.
record HistoryTakeovers(HistoryRig rig, HistoryGuest guest, HistoryOperator operator, HistoryRot rot) {
    /// What the old server does when it is paused.
    private enum Operation {
        WRITE(12),
        FLUSH(8),
        GROWTH(20),
        RESYNC(80),
        REPLACEMENT(110),
        VERIFY(40);

        /// About how many requests it sends to its storage.
        final int requests;

        Operation(int requests) {
            this.requests = requests;
        }
    }

    private Optional<HistoryChild> localChild() {
        return rig.children.stream().filter(it -> !it.kind.isRemote()).findFirst();
    }

    /// Kills the quorum's host among writes. A flushed block of an export may rot meanwhile, if no child is lost.
    void loseHost() throws IOException {
        rot.prepare();
        List<Integer> before = rot.blockVersions();
        rot.writeAndFlush();
        List<Integer> flushed = rot.blockVersions();
        rig.log.add("the quorum's host is lost");
        rig.killAfter(rig.random.nextInt(10));
        guest.sendSeveral(guest.growth());
        rig.killAfter(-1);
        List<Integer> crashed = rot.blockVersions();
        operator.stop();
        rig.host.drive.cutPower(rig.random);
        Optional<HistoryChild> local = localChild();
        if (local.isPresent()) {
            local.get().storage.cutPower(rig.random);
        } else {
            rot.rotFlushedBlock(rig.any(rig.children), before, flushed, crashed);
        }
        moveToOtherHost();
        operator.start();
        if (local.isEmpty()) {
            rot.endRot();
        }
    }

    /// The other host has no file in the place of the local child, or a blank one.
    private void moveToOtherHost() throws IOException {
        rig.host = rig.hosts.get(1 - rig.hosts.indexOf(rig.host));
        rig.expected.recordLostGrowth();
        Optional<HistoryChild> local = localChild();
        if (local.isPresent()) {
            HistoryChild child = rig.leaveBehind(local.get());
            rig.affected = child;
            if (rig.random.nextBoolean()) {
                rig.log.add("the other host has a blank file");
                // When the old host returns, its file is no longer a member.
                rig.permits.add(Permit.FORCE);
                operator.displaced = child.storage;
                child.storage = rig.blankStorage(child.kind);
                child.attach();
            }
        }
    }

    /// Starts with the members that the old server's status has last shown. The exports may already have stored the
    /// end of a replacement. The start then reports that, and the operator names the new child.
    private void startAfter(HistoryRig.Succession replacement) throws IOException {
        if (!replacement.old().kind.isRemote()) {
            // The file that returns may be the retired one.
            rig.permits.add(Permit.FORCE);
        } else if (rig.children.contains(replacement.old())) {
            rig.permits.add(Permit.REFUSED_START);
            boolean isStarted = rig.start();
            rig.permits.remove(Permit.REFUSED_START);
            if (isStarted && new HistoryChecks(rig).statusOf(replacement.old()).state() != State.OFFLINE) {
                return;
            }
            operator.stop();
            Collections.replaceAll(rig.children, replacement.old(), replacement.next());
            rig.affected = replacement.next();
        }
        operator.start();
    }

    /// Pauses the server within an operation, takes the quorum over, and lets the old server continue.
    void deposeRunningServer() throws IOException {
        operator.recover();
        // Below a majority, the new child alone may reach the threshold, and the other host does not know it.
        Operation operation = rig.any(Stream.of(Operation.values())
                .filter(it -> it != Operation.REPLACEMENT || rig.layout.isMajority())
                .toList());
        Runnable work = prepare(operation);
        HistoryServer old = rig.server();
        int requests = rig.random.nextInt(operation.requests);
        rig.log.add("a takeover after %d requests of a %s".formatted(requests, operation));
        old.scheduler.pauseAfter(requests);
        CompletableFuture<Void> running = HistoryGuest.begin(work);
        Runnable freeImage = () -> {};
        try {
            awaitCondition(() -> running.isDone() || old.scheduler.isPaused());
            freeImage = guest.abandonImage();
            takeOver(old);
            guest.write(0, BLOCK_SECTORS, false, true).run();
            rig.log.add("the old server continues");
            old.scheduler.resume();
            HistoryGuest.finish(running);
            checkFenced(old);
            old.runUpkeepRound();
            checkFenced(old);
        } finally {
            old.scheduler.resume();
            freeImage.run();
            old.quorum.close();
        }
        guest.readEverything();
        operator.runUpkeep();
    }

    private Runnable prepare(Operation operation) throws IOException {
        HistoryServer server = rig.server();
        HistoryChild child = rig.any(rig.children);
        guest.anyWrite().run();
        return switch (operation) {
            case WRITE -> guest.anyWrite();
            case FLUSH -> guest.flush();
            case GROWTH -> inOrder(guest.growth(), guest.flush());
            case VERIFY -> () -> server.repair(null);
            case RESYNC -> {
                operator.disable(child, "misses writes");
                child.detach();
                guest.sendSeveral(guest.anyWrite());
                operator.restoreChild();
                rig.permits.clear();
                yield server::runUpkeepRound;
            }
            case REPLACEMENT -> {
                HistoryChild next = rig.newChild(child.kind);
                rig.succession = new HistoryRig.Succession(child, next);
                yield () -> server.replace(child, next, (_, _) -> {});
            }
        };
    }

    private static Runnable inOrder(Runnable first, Runnable second) {
        return () -> {
            first.run();
            second.run();
        };
    }

    private void takeOver(HistoryServer old) throws IOException {
        rig.followSuccession();
        HistoryRig.Succession replacement = rig.succession;
        rig.succession = null;
        rig.abandonServer().disk.isDeposed = true;
        Map<String, BooleanSupplier> isClosed = new HashMap<>();
        for (ChildSource source : old.quorum.sources()) {
            Abortable client = source.remote();
            if (client != null) {
                long before = client.reconnections();
                isClosed.put(source.name(), () -> client.disconnection() != null || client.reconnections() > before);
            }
        }
        Duration usual = rig.writerTimeout;
        rig.writerTimeout = Duration.ZERO;
        moveToOtherHost();
        if (replacement == null) {
            operator.start();
        } else {
            startAfter(replacement);
        }
        rig.writerTimeout = usual;
        // The old server's leases would have ended during the time-out. Here it notices its closed connections.
        for (HistoryChild child : rig.children) {
            // A connection that has not claimed its state yet stays open.
            boolean _ = Polling.until(Duration.ofMillis(200), isClosed.getOrDefault(child.name(), () -> true));
        }
    }

    private static void awaitCondition(BooleanSupplier condition) {
        await().pollDelay(Duration.ZERO).pollInterval(Duration.ofMillis(1)).until(condition::getAsBoolean);
    }

    /// Checks that an old server returns no stale data, and acknowledges no write.
    private void checkFenced(HistoryServer old) {
        int sectors = Math.min(rig.sectors(), (int) ((old.quorum.size() - rig.offset(0)) / SECTOR_BYTES));
        rig.log.add("the status of the old server: " + old.describeStatus());
        HistoryGuest.read(old.disk, 0, BLOCK_SECTORS);
        HistoryGuest.read(old.disk, 0, sectors);
        rig.throwDeferred();
        try {
            old.quorum.write(rig.offset(0), ExpectedDisk.content(ExpectedDisk.DEPOSED, BLOCK_SECTORS), WriteFlag.NONE);
            Invariant.FENCING.require(false, "the old server has acknowledged a write: %s", old.describeStatus());
        } catch (BlockException e) {
            rig.log.add("the old server fails a write: " + e.getMessage());
        }
    }
}
