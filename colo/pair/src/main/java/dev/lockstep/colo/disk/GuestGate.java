package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;

/// The gate through which a node's clients reach its data, in either role.
///
/// Behind it is, in turn: a device that rejects all requests; a secondary's active disk, if it has a checkpoint;
/// and the primary's device. The state machine holds and releases the guest here. The gate is internal to one graph
/// node, so no monitor command affects it.
public final class GuestGate {
    private final BlockDevice disk;
    private final Gate gate;
    private volatile boolean held;

    /// Creates a gate of the disk's size that rejects all requests.
    public GuestGate(BlockDevice disk) {
        this.disk = disk;
        gate = new Gate(refusing("this node has no checkpoint yet"));
    }

    public Gate gate() {
        return gate;
    }

    /// Suspends new requests, unless they are suspended. Must not run concurrently with [#release].
    ///
    /// @return whether that changed anything
    public boolean hold() {
        if (held) {
            return false;
        }
        gate.shut();
        held = true;
        return true;
    }

    /// Ends the suspension of [#hold], if there is one.
    ///
    /// @return whether that changed anything
    public boolean release() {
        if (!held) {
            return false;
        }
        held = false;
        gate.open();
        return true;
    }

    /// Waits for the requests in flight, and puts another device behind the gate.
    public void serve(BlockDevice device) {
        gate.drain();
        gate.replace(device);
        gate.open();
    }

    /// Waits for the requests in flight, and rejects later ones until the next [#serve].
    public void refuse(String reason) {
        serve(refusing(reason));
    }

    private RefusingDevice refusing(String reason) {
        return new RefusingDevice(disk.description(), disk.size(), disk.capabilities(), reason);
    }
}
