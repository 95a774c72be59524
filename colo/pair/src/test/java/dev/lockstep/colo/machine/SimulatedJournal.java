package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The undo journal of a simulated member. A boundary shares the blocks that have not been written since with the
/// disk, so it changes if the disk does behind the journal.
final class SimulatedJournal {
    /// A boundary with its before-images.
    static final class Entry {
        final Nonce id;
        final boolean anchor;
        final BitSet saved = new BitSet();
        final int[] blocks = new int[Host.BLOCKS];
        boolean durable;
        boolean damaged;

        Entry(Nonce id, boolean anchor) {
            this.id = id;
            this.anchor = anchor;
        }

        Boundary.Kind kind() {
            return anchor || !durable ? Boundary.Kind.HIDDEN : damaged ? Boundary.Kind.DAMAGED : Boundary.Kind.SNAPSHOT;
        }

        /// Returns a durable boundary with the same before-images.
        Entry copy(Nonce copyId, boolean isAnchor) {
            Entry copy = new Entry(copyId, isAnchor);
            copy.saved.or(saved);
            System.arraycopy(blocks, 0, copy.blocks, 0, Host.BLOCKS);
            copy.durable = true;
            copy.damaged = damaged;
            return copy;
        }
    }

    final List<Entry> entries = new ArrayList<>();

    /// Whether damage has been found that the state machine has not received yet.
    boolean hasNews;

    private final MemberHost host;
    private @Nullable Nonce prepared;

    SimulatedJournal(MemberHost host) {
        this.host = host;
    }

    Optional<Entry> find(Nonce id) {
        return entries.stream().filter(it -> it.id.equals(id)).findFirst();
    }

    boolean holds(Nonce id) {
        return find(id).filter(it -> it.kind() == Boundary.Kind.SNAPSHOT).isPresent();
    }

    int read(Entry entry, int block) {
        return entry.saved.get(block) ? entry.blocks[block] : host.disk[block];
    }

    int[] view(Entry entry) {
        int[] view = new int[Host.BLOCKS];
        Arrays.setAll(view, block -> read(entry, block));
        return view;
    }

    /// Saves a block that is about to be written. A bad sector damages the boundaries that share it.
    void save(int block) {
        for (Entry entry : entries) {
            if (!entry.saved.get(block)) {
                entry.saved.set(block);
                entry.blocks[block] = host.disk[block];
                entry.damaged |= host.badSectors.get(block);
                hasNews |= entry.damaged;
            }
        }
    }

    void prepare(Nonce id) {
        prepared = id;
    }

    boolean cut(Nonce id, boolean anchor) {
        boolean isPrepared = id.equals(prepared);
        if (isPrepared) {
            prepared = null;
            entries.add(new Entry(id, anchor));
        }
        return isPrepared;
    }

    /// Adds a holder's snapshot as its difference from an anchor, and returns whether both have what that needs.
    boolean fetch(SimulatedJournal holder, Nonce anchor, Nonce id) {
        Optional<Entry> ours = find(anchor).filter(it -> it.durable);
        Optional<Entry> theirs = holder.find(anchor).filter(it -> it.durable);
        if (ours.isEmpty() || theirs.isEmpty() || !holder.holds(id)) {
            return false;
        }
        Entry copy = ours.get().copy(id, false);
        for (int block = 0; block < Host.BLOCKS; block++) {
            int value = holder.read(holder.find(id).orElseThrow(), block);
            if (value != holder.read(theirs.get(), block)) {
                copy.saved.set(block);
                copy.blocks[block] = value;
            }
        }
        delete(id);
        entries.add(entries.indexOf(ours.get()), copy);
        return true;
    }

    void delete(Nonce id) {
        entries.removeIf(it -> it.id.equals(id));
    }

    /// Forgets what is not durable.
    void crash() {
        prepared = null;
        entries.removeIf(it -> !it.durable);
    }

    /// Returns what brings back the present durable boundaries.
    Runnable backUp() {
        List<Entry> copies = entries.stream()
                .filter(it -> it.durable)
                .map(it -> it.copy(it.id, it.anchor))
                .toList();
        return () -> {
            entries.clear();
            entries.addAll(copies);
        };
    }

    /// Passes the boundaries to the state machine.
    void report() {
        hasNews = false;
        host.step(new Event.HistoryChanged(
                entries.stream().map(it -> new Boundary(it.id, it.kind())).toList()));
    }
}
