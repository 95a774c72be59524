package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Checkpoint buffers in files that survive a restart and a power failure. Thread-safe.
///
/// Two [BufferSet]s are used in turn. A set is durably named after its checkpoint (generation and
/// epoch) before the state file records that checkpoint, and is written to only afterwards. Whichever
/// record a power failure leaves, the set of that name holds exactly its data.
final class DurableBuffers implements BufferSource {
    private static final Logger LOG = LoggerFactory.getLogger(DurableBuffers.class);
    private static final List<String> SETS = List.of("a", "b");

    /// The directory that holds the files.
    interface Files extends AutoCloseable {
        /// Returns a file, which is durably created if it is missing. It stays open until it is deleted or
        /// the directory is closed.
        BlockDevice open(String name) throws BlockException;

        boolean exists(String name);

        /// Durably deletes a file, if it exists.
        void delete(String name) throws BlockException;

        /// Closes the files whose names begin with a prefix. Later calls of [#open] open them again.
        default void closeAll(String prefix) {}

        @Override
        void close();
    }

    private final Files files;

    /// Empty after closing.
    private final List<BufferSet> sets;

    /// Guards `nextSet`, `sets` and every set.
    private final ReentrantLock lock = new ReentrantLock();

    private int nextSet;

    private DurableBuffers(Files files, List<BufferSet> sets) {
        this.files = files;
        this.sets = sets;
    }

    /// Opens the buffers in a directory, which is closed with them.
    static DurableBuffers open(Files files) throws BlockException {
        boolean opened = false;
        try {
            List<BufferSet> sets = new ArrayList<>();
            for (String set : SETS) {
                sets.add(new BufferSet(files, set));
            }
            opened = true;
            return new DurableBuffers(files, sets);
        } finally {
            if (!opened) {
                files.close();
            }
        }
    }

    /// Deletes the sets that cannot be opened, so that they count as missing. Call it before any set is used.
    ///
    /// The buffers of an unfinished failover stay, because they hold the only copy of the guest's data.
    void discardDamaged(DurableRecord record, Gate disk) throws BlockException {
        if (record.standing() == Standing.FAILING_OVER) {
            return;
        }
        Optional<BufferSet> current = setOf(record).filter(it -> record.role() == Role.SECONDARY && it.fits(disk));
        for (int index = 0; index < sets.size(); index++) {
            BufferSet set = sets.get(index);
            try {
                set.checkReadable();
                if (current.equals(Optional.of(set))) {
                    Layers _ = set.adopt(disk, ByteBudget.unlimited());
                }
            } catch (BlockException e) {
                if (!Set.of(Kind.CORRUPT, Kind.INVALID, Kind.IO).contains(e.kind()) || Flusher.isPermanent(e)) {
                    throw e;
                }
                LOG.warn("damaged checkpoint buffers are discarded: {}", e.getMessage());
                set.delete();
            }
            sets.set(index, new BufferSet(files, SETS.get(index)));
        }
    }

    /// Returns whether the buffers of a record's checkpoint exist.
    boolean has(DurableRecord record) {
        lock.lock();
        try {
            return setOf(record).isPresent();
        } finally {
            lock.unlock();
        }
    }

    /// Opens the buffers of a record's checkpoint. Returns null if there are none, or if the disk has been
    /// resized after a clean shutdown.
    ///
    /// @throws BlockException if they are damaged
    @Nullable
    Layers find(DurableRecord record, Gate disk, ByteBudget budget) throws BlockException {
        lock.lock();
        try {
            Optional<BufferSet> set = setOf(record);
            if (set.isEmpty() || (!record.open() && !set.get().fits(disk))) {
                return null;
            }
            nextSet = (sets.indexOf(set.get()) + 1) % sets.size();
            return set.get().adopt(disk, budget);
        } finally {
            lock.unlock();
        }
    }

    private Optional<BufferSet> setOf(DurableRecord record) {
        return record.buffersAmong(sets, BufferSet::checkpoint);
    }

    @Override
    public Layers fresh(Gate disk, ByteBudget budget) throws BlockException {
        lock.lock();
        try {
            if (sets.isEmpty()) {
                throw new BlockException(Kind.GONE, "the buffers are closed");
            }
            Layers made = emptyNextSet(disk, budget);
            nextSet = (nextSet + 1) % sets.size();
            // Allocate now: the next checkpoint must succeed even if these buffers fill the file system.
            sets.get(nextSet).prepare(disk);
            return made;
        } finally {
            lock.unlock();
        }
    }

    /// Files whose sync has failed stay unusable while they are open, so they are opened again. Those with
    /// a bad sector are replaced.
    private Layers emptyNextSet(Gate disk, ByteBudget budget) throws BlockException {
        try {
            return sets.get(nextSet).fresh(disk, budget);
        } catch (BlockException e) {
            // A closed file is left by an earlier attempt that could not open the set.
            if (!Flusher.isPermanent(e) && e.kind() != Kind.GONE) {
                if (e.kind() != Kind.IO) {
                    throw e;
                }
                sets.get(nextSet).delete();
            }
            files.closeAll(SETS.get(nextSet) + ".");
            sets.set(nextSet, new BufferSet(files, SETS.get(nextSet)));
            return sets.get(nextSet).fresh(disk, budget);
        }
    }

    @Override
    public void name(Layers fresh, Identity checkpoint) throws BlockException {
        lock.lock();
        try {
            for (BufferSet set : sets) {
                if (set.isUsedBy(fresh)) {
                    name(set, checkpoint);
                    return;
                }
            }
            throw new BlockException(Kind.GONE, "these buffers were released");
        } finally {
            lock.unlock();
        }
    }

    private void name(BufferSet set, Identity checkpoint) throws BlockException {
        try {
            set.name(checkpoint);
        } catch (BlockException e) {
            if (Flusher.isPermanent(e)) {
                // The caller discards these buffers, and the other set still holds the checkpoint.
                nextSet = sets.indexOf(set);
            }
            throw e;
        }
    }

    /// Frees the space of old buffers, unless their files already serve another checkpoint.
    @Override
    public void release(Layers old) {
        lock.lock();
        try {
            for (BufferSet set : sets) {
                if (set.isUsedBy(old)) {
                    set.release(old.disk());
                }
            }
        } catch (BlockException e) {
            LOG.warn("cannot free the space of old checkpoint buffers: {}", e.getMessage());
        } finally {
            lock.unlock();
        }
    }

    @Override
    public boolean isDurable() {
        return true;
    }

    /// Closes the files. No request may be in flight. Buffers that were not released keep their space
    /// until their files are reused.
    @Override
    public void close() {
        lock.lock();
        try {
            sets.clear();
            files.close();
        } finally {
            lock.unlock();
        }
    }
}
