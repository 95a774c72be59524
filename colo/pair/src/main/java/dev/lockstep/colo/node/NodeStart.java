package dev.lockstep.colo.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Urls;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.actor.PeerProbe;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.store.StateFile;
import java.io.IOException;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Derives a node's fence and the first step of its state machine from its options and its stored state.
final class NodeStart {
    private NodeStart() {}

    /// Returns the fence of a node; null if it has none.
    static @Nullable Fence fence(NodeOptions options, Supplier<Optional<Peer>> primary) {
        String command = options.arbiter == null ? null : options.arbiter.fence();
        if (command == null) {
            return null;
        }
        return options.role.equals(Optional.of(Role.SECONDARY))
                ? new Fence(command)
                : new Fence(command, options.fenceDelay, new PeerProbe(primary));
    }

    /// Fails if a disk needs another key than the node's, or none, and otherwise records that key.
    ///
    /// The state file outranks a disk's content, so that neither a damaged header nor a guest that has written one
    /// keeps a node from starting.
    static void checkKey(NodeOptions options, PairNodes nodes, StateFile stateFile) throws BlockException {
        String id = options.keyTag.id();
        boolean isRecorded = stateFile.keyId().equals(id)
                && !id.equals(EncryptionKey.PASSWORD_ID)
                && stateFile.diskIdentity() != DiskIdentity.CHANGED;
        for (PairNodes.Part part : nodes.parts()) {
            if (isRecorded && !stateFile.isForeign(part.disk())) {
                continue;
            }
            String image = Urls.redact(part.disk().image());
            if (options.key == null) {
                DiskEncryption.requirePlain(part.edge(), image);
            } else {
                new DiskEncryption(image, options.key).check(part.edge());
            }
        }
        stateFile.setKeyId(id);
    }

    /// Decides how the node starts.
    ///
    /// @param hosting null for a node outside a cluster
    /// @throws IOException if the node may not start with what it has stored
    static Step firstStep(
            NodeOptions options,
            StateFile stateFile,
            DiskContent content,
            DataPath path,
            NodeChecksums checksums,
            NodeHost.@Nullable Hosting hosting)
            throws IOException {
        if (stateFile.enrolment().isPresent()) {
            NodeOptionRules.checkMembership(options, stateFile.enrolment().get());
        }
        if (stateFile.isDamaged() && options.role.equals(Optional.of(Role.PRIMARY)) && !options.force) {
            throw new IOException(("cannot start as the primary: %s; promote the peer and start this node as its"
                            + " secondary, or pass --force to overwrite the peer with what remains")
                    .formatted(stateFile.damage().orElseThrow()));
        }
        Optional<DurableRecord> record = stateFile.record();
        if (record.isPresent() && options.listen != null) {
            record = Optional.of(path.secondary().verified(record.get()));
        }
        StoredState stored = new StoredState(
                record,
                stateFile.diskIdentity(),
                path.outOfSync().lastSyncedGeneration(),
                path.outOfSync().markedBytes(),
                stateFile.owner(),
                stateFile.enrolment(),
                stateFile.stamp(),
                stateFile.modifiedMillis(),
                stateFile.storedMillis(),
                Optional.of(stateFile.nodeId()),
                stateFile.leaseNanos(),
                stateFile.hasGrown(),
                content);
        if (Machine.mayBeTampered(stored)) {
            checksums.mayBeTampered = true;
        }
        StartDecision decision = StartDecision.decide(stored, options.role, options.force);
        if (decision instanceof StartDecision.Refuse(String reason)) {
            throw new IOException(reason);
        }
        long downNanos = hosting == null ? 0 : hosting.downNanos();
        StepInput input = new StepInput(System.nanoTime(), Actor.nonce());
        return Machine.start(
                decision, options.settings, stored, options.sync, options.force, Actor.nonce(), input, downNanos);
    }
}
