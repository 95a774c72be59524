/// The API of a synchronously replicated pair, and the parts that both roles share.
///
/// A running node is a [Side]. It is started from [dev.lockstep.colo.node.NodeOptions].
/// [ColoMonitor] offers its operations as QMP commands, under
/// QEMU's names where they exist and as `colo-*` otherwise, and emits its events. [Status] is a
/// snapshot of its state.
///
/// `ARCHITECTURE.md` lists the subpackages. `machine` is the state machine, which does no I/O, and `node` is the
/// runtime that combines all others.
@NullMarked
package dev.lockstep.colo;

import org.jspecify.annotations.NullMarked;
