package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// One simulated host: a disk, a state file, and the process that runs on it if it is up.
final class Host {
    static final int BLOCKS = 3;
    static final int NOTHING = -1;
    private static final int BLOCK_BYTES = 10;

    /// A guest's write or a step of the copy, from its issue to its acknowledgement.
    static final class Write {
        enum Remote {
            NONE,
            PENDING,
            DONE,
            FAILED
        }

        final int block;
        final int value;
        final boolean copy;
        boolean local;
        Remote remote;

        Write(int block, int value, boolean copy, Remote remote) {
            this.block = block;
            this.value = value;
            this.copy = copy;
            this.local = copy;
            this.remote = remote;
        }
    }

    final String name;

    // Persistent state: the disk and the state file.
    final int[] disk = new int[BLOCKS];
    final int[] synced = new int[BLOCKS];

    /// The blocks whose write-back has failed, and that the page cache still shows.
    final boolean[] unwritten = new boolean[BLOCKS];

    final int[] hidden = filled();
    final int[] active = filled();

    /// The identities of the current buffers and of the empty ones prepared for the next checkpoint.
    Optional<Identity> buffersOf = Optional.empty();

    Optional<Identity> nextBuffersOf = Optional.empty();
    Optional<DurableRecord> stored = Optional.empty();

    Optional<Ownership> storedOwner = Optional.empty();
    Optional<DurableRecord> durablyStored = Optional.empty();
    boolean asPrimary;

    /// Whether an operator has promoted this node since it last joined a session as the secondary.
    boolean promotedByOperator;

    /// The generation in which the peer was last in sync. The write-intent bitmap is relative to it.
    Optional<Nonce> lastSynced = Optional.empty();

    final boolean[] marked = new boolean[BLOCKS];

    // Volatile state of the process.
    @Nullable
    ReplicaState node;

    boolean volatileBuffers;
    boolean guestOpen;
    int[] checkpointDisk = new int[BLOCKS];
    int[] checkpointSynced = new int[BLOCKS];
    boolean saving;

    /// Whether the disk has failed and not passed a test since.
    boolean diskFailed;

    /// Whether the state file no longer describes the disk.
    boolean diskReplaced;

    /// Whether a secondary guest is connected, whose memory is at the checkpoint.
    boolean guestAttached;

    /// Counts the data paths, across restarts.
    int pathNumber;

    @Nullable
    Nonce target;

    @Nullable
    Nonce remote;

    final List<Action> pending = new ArrayList<>();
    final List<Write> writes = new ArrayList<>();
    final Set<Long> calls = new LinkedHashSet<>();
    final Map<Long, Order> orders = new HashMap<>();
    int copyAt = NOTHING;
    boolean copiesAll;
    boolean resyncProgressSaved;
    boolean bitmapLoaded;

    /// The blocks that may be out of sync on the peer, and whether a flush on both nodes has covered them.
    final boolean[] outOfSync = new boolean[BLOCKS];
    boolean peerInSync;

    // The actual state of this host, independent of its state machine.
    final int[] expected = new int[BLOCKS];
    final int[] acknowledgedValues = new int[BLOCKS];
    /// The command that advice without a warning has recommended.
    @Nullable
    Order advised;

    boolean everJoined;
    boolean staleNoticeReceived;

    /// Whether a manager or an operator has ordered the checkpoint that was stored last.
    boolean swapIsOrdered;

    boolean inconsistent;
    boolean inSession;
    boolean restartedInSession;
    boolean hasUnreplicatedWrites;
    boolean guestWrote;
    boolean forced;

    /// Whether a forced command has discarded the history that the buffers belong to.
    boolean historyDiscarded;

    boolean committed;
    boolean repeated;
    boolean hadAllAcknowledgedWrites;
    boolean wasSecondary;
    boolean copied;
    SyncMode sync = SyncMode.UNSPECIFIED;
    Optional<Message.Request> lastRequest = Optional.empty();

    Host(String name) {
        this.name = name;
    }

    private static int[] filled() {
        int[] blocks = new int[BLOCKS];
        Arrays.fill(blocks, NOTHING);
        return blocks;
    }

    /// Whether a new request reaches the disk. The real runtime holds it whenever nothing is acknowledged; the
    /// simulation relies on that only after a clean end of the session, and so also covers the race with that
    /// check.
    boolean admitsWrites() {
        return guestOpen
                && up().record().filter(it -> !it.open() && it.isShared()).isEmpty();
    }

    boolean isUp() {
        return node != null;
    }

    ReplicaState up() {
        ReplicaState current = node;
        if (current == null) {
            throw new IllegalStateException(name + " is down");
        }
        return current;
    }

    boolean is(Role role) {
        return node != null && node.role() == role;
    }

    /// Records the disk's current contents as those of the requested checkpoint.
    void snapshotDisk() {
        checkpointDisk = disk.clone();
        checkpointSynced = synced.clone();
    }

    /// Returns the value that this host's guest reads from a block.
    int view(int block) {
        if (active[block] != NOTHING) {
            return active[block];
        }
        return hidden[block] != NOTHING ? hidden[block] : disk[block];
    }

    void emptyBuffers() {
        Arrays.fill(active, NOTHING);
        Arrays.fill(hidden, NOTHING);
    }

    void expectDisk() {
        System.arraycopy(disk, 0, expected, 0, BLOCKS);
    }

    /// Rebases the write-intent bitmap on another peer or generation, if necessary.
    void rebaseBitmap(Optional<Nonce> generation) {
        if (!generation.equals(lastSynced)) {
            lastSynced = generation;
            Arrays.fill(marked, true);
        }
    }

    /// Clears the bitmap marks of blocks that are in sync.
    void clearSyncedMarks() {
        for (int block = 0; block < BLOCKS; block++) {
            marked[block] &= outOfSync[block] || isBusy(block);
        }
    }

    /// Loads the write-intent bitmap of the previous process, unless it was lost.
    void loadBitmap(boolean lost) {
        if (lost) {
            lastSynced = Optional.empty();
        }
        bitmapLoaded = lastSynced.isPresent();
        for (int block = 0; block < BLOCKS; block++) {
            outOfSync[block] = bitmapLoaded && marked[block];
        }
    }

    /// Returns the divergence that the write-intent bitmap records for a former primary.
    Optional<Diverged> diverged() {
        BitSet regions = new BitSet();
        for (int block = 0; block < BLOCKS; block++) {
            regions.set(block, marked[block]);
        }
        return lastSynced.map(generation -> new Diverged(generation, regions));
    }

    /// Records the divergence that a former primary reports in its reply.
    void recordDivergence(Message.Reply reply) {
        if (reply instanceof Message.Known known
                && known.diverged().isPresent()
                && known.record()
                        .filter(it -> it.standing() == Standing.PAIRED && !it.open())
                        .isEmpty()) {
            known.diverged().get().regions().stream().forEach(this::markOutOfSync);
        }
    }

    private void markOutOfSync(int block) {
        outOfSync[block] = true;
        marked[block] = true;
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
        // A primary's guest loses its unflushed writes, even while other blocks are still being committed.
        boolean isPrimary = stored.isPresent() && stored.get().role() == Role.PRIMARY;
        if (isPrimary && active[block] == NOTHING && hidden[block] == NOTHING && expected[block] == disk[block]) {
            expected[block] = synced[block];
        }
        put(block, synced[block]);
        acknowledgedValues[block] = Math.min(acknowledgedValues[block], disk[block]);
    }

    boolean isBusy(int block) {
        for (Write write : writes) {
            if (write.block == block) {
                return true;
            }
        }
        return false;
    }

    /// Applies a write of this primary's guest to the local disk.
    void applyLocally(Write write) {
        boolean converging = active[write.block] != NOTHING || hidden[write.block] != NOTHING;
        put(write.block, write.value);
        expected[write.block] = write.value;
        active[write.block] = NOTHING;
        hidden[write.block] = NOTHING;
        if (converging) {
            synced[write.block] = write.value;
        }
        write.local = true;
    }

    /// Applies a write that this host receives from the primary.
    void applyAsTarget(int block, int value) {
        if (saving && hidden[block] == NOTHING) {
            hidden[block] = disk[block];
        }
        put(block, value);
    }

    /// Returns the buffer usage.
    BufferUse bufferUse() {
        int held = 0;
        for (int block = 0; block < BLOCKS; block++) {
            held += active[block] != NOTHING || hidden[block] != NOTHING ? 1 : 0;
        }
        return new BufferUse((long) held * BLOCK_BYTES, (long) BLOCKS * BLOCK_BYTES);
    }

    /// Commits one more block of the buffers; false if there is none left.
    boolean commitBlock() {
        for (int block = 0; block < BLOCKS; block++) {
            if (active[block] != NOTHING || hidden[block] != NOTHING) {
                markOutOfSync(block);
                put(block, view(block));
                synced[block] = disk[block];
                active[block] = NOTHING;
                hidden[block] = NOTHING;
                return true;
            }
        }
        return false;
    }

    /// Simulates a process crash. A power failure also loses an arbitrary part of the unsynced data.
    void crash(boolean power, long survivingBlocks) {
        node = null;
        diskFailed = false;
        guestAttached = false;
        pathNumber++;
        guestOpen = false;
        target = null;
        remote = null;
        pending.clear();
        writes.clear();
        calls.clear();
        orders.clear();
        copyAt = NOTHING;
        Arrays.fill(outOfSync, false);
        for (int block = 0; block < BLOCKS && power; block++) {
            if (((survivingBlocks >> block) & 1) == 0 || unwritten[block]) {
                revert(block);
            }
        }
        if (power) {
            stored = durablyStored;
            flush();
        }
        if (stored.isEmpty() || stored.get().role() == Role.PRIMARY) {
            boolean buffered = false;
            for (int block = 0; block < BLOCKS; block++) {
                buffered |= active[block] != NOTHING || hidden[block] != NOTHING;
            }
            if (!buffered) {
                expectDisk();
            }
        }
    }
}
