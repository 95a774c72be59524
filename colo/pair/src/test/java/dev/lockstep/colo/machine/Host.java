package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.core.NodeState;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// One simulated host: a disk, a state file, and the process that runs on it if it is up.
abstract class Host {
    static final int BLOCKS = 3;

    final String name;
    final SimulatedDrive drive;

    // Persistent state: the disk and the state file.
    final int[] disk = new int[BLOCKS];
    final int[] synced = new int[BLOCKS];

    /// The blocks whose write-back has failed, and that the page cache still shows.
    final boolean[] unwritten = new boolean[BLOCKS];

    Optional<DurableRecord> stored = Optional.empty();
    Optional<Ownership> storedOwner = Optional.empty();

    long storedStamp;
    long storedLeaseNanos;
    long storedMillis;

    /// The baseline of the write-intent bitmap.
    Optional<Nonce> lastSynced = Optional.empty();

    final boolean[] marked = new boolean[BLOCKS];

    /// Whether the state file no longer describes the disk.
    boolean diskReplaced;

    /// What a starting node finds on a drive that its state file does not describe.
    DiskContent content = DiskContent.OWN;

    // Volatile state of the process.
    @Nullable
    NodeState node;

    boolean guestOpen;

    /// Whether the machine has asked for an [Event.Written].
    boolean watchesWrites;

    /// Whether the process is suspended. Its connections stay open.
    boolean paused;

    /// Whether the disk has failed and not passed a test since.
    boolean diskFailed;

    /// The session whose writes this host applies.
    @Nullable
    Nonce target;

    final List<Action> pending = new ArrayList<>();
    final Map<Long, Order> orders = new HashMap<>();

    Host(World<?> world, String name) {
        this.name = name;
        this.drive = new SimulatedDrive(world, this);
    }

    /// Fails the writes of the primary that replicates to this host, because its drive does not answer.
    abstract void timeOutReplication();

    /// Fails replication to each successor whose drive is faulty too. A primary does so before it reports its own.
    abstract void testSuccessors();

    /// Handles the end of the connections to another host.
    abstract void disconnected(Host peer);

    /// Passes an event to the state machine.
    abstract void step(Event event);

    @Override
    public String toString() {
        return name;
    }

    /// Returns the state after a step, with the fields that the runtime does not see.
    static NodeState state(Step step) {
        return (NodeState) step.node();
    }

    /// Returns what a starting node finds.
    StoredState storedState(
            Optional<DurableRecord> record,
            DiskIdentity disk,
            long markedBytes,
            Optional<Enrolment> enrolment,
            long modifiedMillis) {
        return new StoredState(
                record,
                disk,
                lastSynced,
                markedBytes,
                storedOwner,
                enrolment,
                storedStamp,
                modifiedMillis,
                storedMillis,
                Optional.of(new Nonce(1, name.charAt(0))),
                storedLeaseNanos,
                false,
                content);
    }

    /// Reports that the primary has acknowledged a request, if the machine has asked for that.
    void reportWritten(World<?> world) {
        if (watchesWrites) {
            watchesWrites = false;
            world.post(this, new Event.Written());
        }
    }

    boolean isUp() {
        return node != null;
    }

    /// Whether the process is up and not paused.
    boolean runs() {
        return node != null && !paused;
    }

    NodeState up() {
        NodeState current = node;
        if (current == null) {
            throw new IllegalStateException(name + " is down");
        }
        return current;
    }

    boolean is(Role role) {
        return node != null && node.role() == role;
    }

    BitSet markedRegions() {
        BitSet regions = new BitSet();
        for (int block = 0; block < BLOCKS; block++) {
            regions.set(block, marked[block]);
        }
        return regions;
    }

    /// Returns the write-intent bitmap with its baseline; empty if it has none.
    Optional<Diverged> diverged() {
        return lastSynced.map(generation -> new Diverged(generation, markedRegions()));
    }

    /// Passes a flush through the node's filters to the drive, and returns whether it succeeded.
    boolean flushImage() {
        return drive.writeBack();
    }

    void flush() {
        System.arraycopy(contents(), 0, synced, 0, BLOCKS);
    }

    /// Returns what the drive holds after a flush.
    int[] contents() {
        int[] contents = new int[BLOCKS];
        Arrays.setAll(contents, block -> unwritten[block] ? synced[block] : disk[block]);
        return contents;
    }

    /// Writes a block to the page cache.
    void put(int block, int value) {
        disk[block] = value;
        unwritten[block] = false;
    }

    /// Replaces a block in the page cache by what the drive holds.
    void revert(int block) {
        put(block, synced[block]);
    }

    /// Simulates a process crash. A power failure also loses an arbitrary part of the unsynced data.
    void crash(boolean power, long survivingBlocks) {
        node = null;
        paused = false;
        diskFailed = false;
        guestOpen = false;
        target = null;
        pending.clear();
        orders.clear();
        for (int block = 0; block < BLOCKS && power; block++) {
            if (((survivingBlocks >> block) & 1) == 0 || unwritten[block]) {
                revert(block);
            }
        }
        if (power) {
            flush();
        }
    }
}
