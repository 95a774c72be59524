/// The API of a synchronously replicated pair, and the parts that both roles share.
///
/// A running node is a [Side]. It is started from [dev.lockstep.colo.node.NodeOptions].
/// [ColoMonitor] offers its operations as QMP commands, under
/// QEMU's names where they exist and as `colo-*` otherwise, and emits its events. [Status] is a
/// snapshot of its state.
///
/// The [Actor] runs the state machine: it handles one event at a time, stores records in order, and
/// passes every other action to an [Actor.Executor].
///
/// Subpackages: `machine` is the state machine, which does no I/O; `store` is the state file; `node` is
/// the runtime, with the devices of each role in `primary` and `secondary`; `link` is the connection to
/// the peer; `volume` forwards clients' requests to the primary; `arbiter` decides automatic failover.
@NullMarked
package dev.lockstep.colo;

import org.jspecify.annotations.NullMarked;
