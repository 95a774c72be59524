package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// A host of a simulated pair, with its checkpoint buffers and what the rules track about it.
final class PairHost extends Host {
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

        /// Whether the write has FUA, so that each disk follows it with a sync.
        boolean durable;

        /// Whether the primary's sync has failed.
        boolean failed;

        /// Whether the peer was in sync when the write began.
        boolean peerWasInSync;

        Write(int block, int value, boolean copy, Remote remote) {
            this.block = block;
            this.value = value;
            this.copy = copy;
            this.local = copy;
            this.remote = remote;
        }
    }

    private final PairWorld world;

    // Persistent state.
    final int[] hidden = filled();
    final int[] active = filled();

    /// The identities of the current buffers and of the empty ones prepared for the next checkpoint.
    Optional<Identity> buffersOf = Optional.empty();

    Optional<Identity> nextBuffersOf = Optional.empty();
    Optional<DurableRecord> durablyStored = Optional.empty();
    boolean asPrimary;

    /// Whether an operator has promoted this node since it last joined a session as the secondary.
    boolean promotedByOperator;

    // Volatile state of the process.
    boolean volatileBuffers;
    int[] checkpointDisk = new int[BLOCKS];
    int[] checkpointSynced = new int[BLOCKS];
    boolean saving;

    /// Whether a secondary guest is connected, whose memory is at the checkpoint.
    boolean guestAttached;

    /// Counts the data paths, across restarts.
    int pathNumber;

    @Nullable
    Nonce remote;

    final List<Write> writes = new ArrayList<>();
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

    PairHost(PairWorld world, String name) {
        super(world, name);
        this.world = world;
    }

    @Override
    void step(Event event) {
        if (up().operation instanceof PairOperation.Joining joining && event.ends(joining.ticket())) {
            if (event instanceof Event.Replied replied) {
                recordDivergence(replied.reply());
            } else if (event instanceof Event.Refused) {
                joining.join().ifPresent(join -> world.invariants.refused(this, join));
            }
        }
        world.runtime.step(this, event);
    }

    @Override
    void timeOutReplication() {
        PairHost primary = world.peer(this);
        if (primary.remote != null) {
            world.failWrites(primary);
            world.post(primary, new Event.RemoteFailed(Optional.empty(), "no answer in time"));
        }
    }

    @Override
    void testSuccessors() {
        if (!world.peer(this).drive.works()) {
            world.failWrites(this);
            step(new Event.RemoteFailed(Optional.empty(), "the secondary's disk fails too"));
        }
    }

    @Override
    void disconnected(Host peer) {
        if (world.chance(70)) {
            world.post(this, new Event.LinkLost(Optional.empty(), "the connection broke"));
        }
        if (remote != null && world.chance(70)) {
            world.failWrites(this);
            world.post(this, new Event.RemoteFailed(Optional.empty(), "the connection broke"));
        }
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

    /// Gives this stopped host a drive that has one value in every block, and that its node has yet to read.
    void replaceDrive(int value, boolean keepsState) {
        Arrays.fill(disk, value);
        flush();
        expectDisk();
        Arrays.fill(acknowledgedValues, 0);
        content = DiskContent.CHECKING;
        diskReplaced = keepsState;
        // The state file opens the record of a replaced disk.
        stored = stored.filter(_ -> keepsState).map(DurableRecord::opened);
        durablyStored = stored;
        if (!keepsState) {
            lastSynced = Optional.empty();
            storedStamp = 0;
            storedOwner = Optional.empty();
            everJoined = false;
        }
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

    /// Records the divergence that a former primary reports in its reply.
    private void recordDivergence(Message.Reply reply) {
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

    @Override
    void revert(int block) {
        // A primary's guest loses its unflushed writes, even while other blocks are still being committed.
        boolean isPrimary = stored.isPresent() && stored.get().role() == Role.PRIMARY;
        if (isPrimary && active[block] == NOTHING && hidden[block] == NOTHING && expected[block] == disk[block]) {
            expected[block] = synced[block];
        }
        super.revert(block);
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

    @Override
    void crash(boolean power, long survivingBlocks) {
        super.crash(power, survivingBlocks);
        guestAttached = false;
        pathNumber++;
        remote = null;
        writes.clear();
        copyAt = NOTHING;
        Arrays.fill(outOfSync, false);
        if (power) {
            stored = durablyStored;
        }
        world.supervisor(this).crash();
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
