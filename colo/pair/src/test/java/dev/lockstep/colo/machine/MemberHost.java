package dev.lockstep.colo.machine;

import dev.lockstep.block.checksum.ChecksumDevice;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// A host of a simulated volume with members.
final class MemberHost extends Host {
    /// A mark is cleared by this sweep after the region's last write.
    private static final int SWEEPS_TO_CLEAR = 3;

    final Member member;
    MemberSettings configuration = MemberSettings.NONE;

    // Persistent state.
    Optional<Enrolment> enrolment = Optional.empty();

    final SimulatedJournal journal = new SimulatedJournal(this);
    final CheckedDisk checked;

    /// The size of the disk, which does not change the number of simulated blocks.
    long size;

    long modifiedMillis;

    /// Whether the image is shorter than the volume. Every request to it fails.
    boolean truncated;

    /// The blocks that cannot be read until they are written.
    final BitSet badSectors = new BitSet();

    /// Whether the member was complete, and has since been neither removed from the in-sync set nor damaged. It does
    /// not depend on what the node stores during a resync.
    boolean good;

    /// The stamp that the node had when it last accepted a session.
    long stampAtJoin;

    /// Whether the disk was a complete copy then.
    boolean wasComplete;

    // Volatile state of the process.
    final List<SimulatedSession> sessions = new ArrayList<>();
    final List<MemberWorkload.Request> requests = new ArrayList<>();

    SimulatedReverts.@Nullable Run revert;

    /// The calls for which the link compares the sizes of the disks, each with its receiver.
    final Map<Long, MemberHost> sizeChecks = new HashMap<>();

    /// The number of sweeps since each block was last written.
    private final int[] idleSweeps = new int[BLOCKS];

    /// The number of the promotion, among all of this history, that last made this node the primary.
    int term;

    /// The last term in which the node has acknowledged requests. Until then, the data path holds new ones back.
    private int unheldTerm;

    /// When the process last read the membership record.
    long polledNanos;

    /// Whether the service manager leaves the process down.
    boolean keptDown;

    private final MemberWorld world;

    MemberHost(MemberWorld world, String name) {
        super(world, name);
        this.world = world;
        checked = new CheckedDisk(world, this);
        member = new Member(name, name + ":1", name + ":2");
    }

    @Override
    void step(Event event) {
        world.runtime.step(this, event);
    }

    /// A session has a time-out of its own.
    @Override
    void timeOutReplication() {}

    @Override
    void testSuccessors() {
        for (SimulatedSession session : List.copyOf(sessions)) {
            if (session.isOpen() && !session.member.drive.works() && isUp()) {
                session.fail();
                step(new Event.RemoteFailed(Optional.of(session.id), "the member's disk fails too"));
            }
        }
    }

    @Override
    void disconnected(Host peer) {
        sessions.stream().filter(it -> it.member.equals(peer)).forEach(SimulatedSession::connectionBroke);
    }

    /// Whether the machine passes the requests of clients to the data path.
    boolean admitsRequests() {
        return isOpen() && !world.mutation.isReverting(up());
    }

    private boolean isOpen() {
        return runs() && is(Role.PRIMARY) && guestOpen && up().state() != State.FAILED && !truncated;
    }

    /// Whether a write can reach the disks now. One that has passed the hold may take any time to get there.
    boolean reachesDisks() {
        if (isOpen() && !world.mutation.rule(up()).holds()) {
            unheldTerm = term;
        }
        return isOpen() && unheldTerm == term;
    }

    boolean admitsWrites() {
        return reachesDisks() && admitsRequests();
    }

    /// Writes a block for a client or a resync.
    void write(int block, int value) {
        journal.save(block);
        writePastJournal(block, value);
    }

    void writePastJournal(int block, int value) {
        if (checked.filter().isPresent()) {
            checked.write(block, value);
        } else {
            writeImage(block, value);
        }
    }

    @Override
    boolean flushImage() {
        return checked.filter().isPresent() ? checked.flush() : super.flushImage();
    }

    /// Writes a block below the checksums.
    void writeImage(int block, int value) {
        put(block, value);
        badSectors.clear(block);
        modifiedMillis = world.nanos() / World.MILLI;
    }

    /// Cuts off the end of the image, which then reads as zeroes if it is grown again.
    void truncate() {
        world.trace(() -> "the image of %s is truncated".formatted(name));
        for (int block = world.random.nextInt(BLOCKS); block < BLOCKS; block++) {
            writePastJournal(block, 0);
            synced[block] = 0;
        }
        truncated = true;
        good = false;
    }

    /// Marks a block in the write-intent bitmap.
    void mark(int block) {
        marked[block] = true;
        idleSweeps[block] = 0;
    }

    /// Sets the bitmap's baseline. A first baseline marks everything.
    void rebaseBitmap(Optional<Nonce> baseline) {
        for (int block = 0; block < BLOCKS && lastSynced.isEmpty(); block++) {
            mark(block);
        }
        lastSynced = baseline;
    }

    /// Clears the marks of the blocks that have been idle for long enough.
    void sweepMarks() {
        if (world.mutation.syncsChecksums() && !checked.attempt(ChecksumDevice::sync)) {
            return;
        }
        for (int block = 0; block < BLOCKS; block++) {
            idleSweeps[block] = isBusy(block) ? 0 : idleSweeps[block] + 1;
            marked[block] &= idleSweeps[block] < SWEEPS_TO_CLEAR && !world.mutation.clearsEveryMark();
        }
    }

    /// Whether a write or a step of a resync holds a block.
    boolean isBusy(int block) {
        for (MemberWorkload.Request request : requests) {
            if (request.block == block) {
                return true;
            }
        }
        return false;
    }

    /// Ends the data path with its sessions and requests.
    void closePath() {
        guestOpen = false;
        world.reverts.cancel(this);
        List.copyOf(sessions).forEach(SimulatedSession::close);
        requests.clear();
        Arrays.fill(idleSweeps, 0);
    }

    @Override
    void crash(boolean power, long survivingBlocks) {
        super.crash(power, survivingBlocks);
        journal.crash();
        checked.crash(power);
        revert = null;
        sizeChecks.clear();
        closePath();
    }

    /// Replaces the disk of a host that is down by one with other data.
    ///
    /// @param withStateFile whether the state file and the bitmap are lost too
    void replaceDisk(boolean withStateFile) {
        world.trace(() -> "the disk of %s is replaced%s".formatted(name, withStateFile ? " with its state file" : ""));
        for (int block = 0; block < BLOCKS; block++) {
            put(block, -world.value());
        }
        flush();
        drive.become(SimulatedDrive.Condition.WORKING);
        diskReplaced = !withStateFile;
        truncated = false;
        good = false;
        badSectors.clear();
        if (withStateFile) {
            stored = Optional.empty();
            storedOwner = Optional.empty();
            storedStamp = 0;
            enrolment = Optional.empty();
            lastSynced = Optional.empty();
        }
    }

    /// Takes a snapshot of the host's persistent state, and returns what restores it while the host is down.
    Runnable snapshot() {
        int[] blocks = synced.clone();
        boolean[] marks = marked.clone();
        Optional<DurableRecord> record = stored;
        Optional<Enrolment> enrolled = enrolment;
        Optional<Nonce> baseline = lastSynced;
        Optional<Ownership> owner = storedOwner;
        long stamp = storedStamp;
        long modified = modifiedMillis;
        long recorded = storedMillis;
        boolean damaged = diskReplaced || truncated;
        Runnable restoreJournal = journal.backUp();
        return () -> {
            restoreJournal.run();
            world.trace(() -> name + " is restored from a snapshot");
            Arrays.fill(unwritten, false);
            storedOwner = owner;
            storedStamp = stamp;
            modifiedMillis = modified;
            storedMillis = recorded;
            diskReplaced = damaged;
            truncated = false;
            good = false;
            System.arraycopy(blocks, 0, disk, 0, BLOCKS);
            System.arraycopy(marks, 0, marked, 0, BLOCKS);
            flush();
            stored = record;
            enrolment = enrolled;
            lastSynced = baseline;
        };
    }

    /// Whether the disk is a complete copy of the volume, and not that of an outdated node of a pair.
    boolean hasCopy() {
        return !diskReplaced
                && !truncated
                && stored.filter(it -> it.standing() != Standing.INCONSISTENT && it.standing() != Standing.STALE)
                        .isPresent();
    }

    /// Clears the journal of an image that has lost data.
    void voidJournal() {
        if (world.mutation.voidsJournals()) {
            journal.entries.clear();
        }
    }

    /// Whether a stop waits for the primary.
    boolean isStopping() {
        return orders.values().stream().anyMatch(Order.Quit.class::isInstance);
    }
}
