package dev.lockstep.control.snapshot;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.qmp.QmpException;
import java.time.Instant;
import org.jspecify.annotations.Nullable;

/// The internal snapshots of a drained node.
///
/// @param device the name under which the command refers to the node
record InternalSnapshots(String device, Node node) {
    /// Creates a snapshot.
    void create(String name) throws QmpException, BlockException {
        if (name.isEmpty()) {
            throw new QmpException("Name is empty");
        }
        if (find(null, name) != null) {
            throw new QmpException("Snapshot with name '%s' already exists on device '%s'".formatted(name, device));
        }
        SnapshotEntry _ = image().createSnapshot(name, Instant.now());
    }

    /// Deletes the snapshot that matches the ID and the name, where they are given.
    SnapshotEntry delete(@Nullable String id, @Nullable String name) throws QmpException, BlockException {
        SnapshotEntry found = find(id, name);
        if (found == null) {
            throw new QmpException(
                    "Snapshot with id '%s' and name '%s' does not exist on device '%s'".formatted(id, name, device));
        }
        return image().deleteSnapshot(found);
    }

    private @Nullable SnapshotEntry find(@Nullable String id, @Nullable String name)
            throws QmpException, BlockException {
        return image().snapshots().stream()
                .filter(each -> id == null || each.id().equals(id))
                .filter(each -> name == null || each.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    private Qcow2Device image() throws QmpException {
        if (node.bare() instanceof Qcow2Device image) {
            return image;
        }
        throw new QmpException("Block format '%s' used by device '%s' does not support internal snapshots"
                .formatted(node.driver(), device));
    }
}
