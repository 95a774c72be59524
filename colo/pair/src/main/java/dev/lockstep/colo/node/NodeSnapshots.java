package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.DiskDamage;
import dev.lockstep.colo.history.NodeJournal;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The snapshots of a running `ReplicaNode`. Thread-safe.
final class NodeSnapshots extends ReplicaSnapshots {
    private final NodeJournal journal;
    private final DiskDamage damage;

    NodeSnapshots(String volume, Actor actor, NodeJournal journal, DiskDamage damage) {
        super(volume, actor);
        this.journal = journal;
        this.damage = damage;
    }

    @Override
    public List<Held> list() {
        return damage.pending().isPresent()
                ? List.of()
                : journal.held().stream()
                        .map(it -> new Held(
                                Nonce.parse(it.id()), it.size(), it.bytes(), journal.upkeep.lostBytes(it.id())))
                        .toList();
    }

    @Override
    public boolean isReclaiming(Set<String> deleted) {
        return journal.isReclaiming(deleted);
    }

    @Override
    public BlockDevice open(Nonce id) throws BlockException {
        Optional<String> lost = damage.pending();
        if (lost.isPresent()) {
            throw new BlockException(BlockException.Kind.CORRUPT, lost.get());
        }
        return journal.open(id);
    }

    @Override
    public List<Extent> changes(Nonce older, Nonce newer, long offset) throws BlockException {
        return journal.changes(older, newer, offset);
    }

    @Override
    public RevertNeeds revertNeeds(Nonce id, boolean verifies) throws BlockException {
        return new RevertNeeds(
                journal.revertBytes(id, verifies),
                journal.lost(id).stream().mapToLong(Extent::length).sum());
    }

    @Override
    public List<Nonce> doubted() {
        return journal.doubted();
    }

    @Override
    public void trust(Nonce id) throws BlockException {
        journal.trustImage(id);
    }

    @Override
    public void retain(Set<Nonce> wanted, Set<Nonce> deleted) {
        journal.upkeep.setWanted(wanted);
        super.retain(wanted, deleted);
    }
}
