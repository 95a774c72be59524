/// The supervisor of a fault-tolerant virtual machine (`lockstep vm`). It runs QEMU on both nodes of a pair, and
/// commits the guest's memory and its disks at one point.
///
/// [dev.lockstep.colo.vm.Policy] makes the supervisor's decisions, and [dev.lockstep.colo.vm.Supervisor] carries
/// them out. The migration stream runs from the primary's QEMU through a `Sender` and a `Relay` to the standby QEMU.
/// No other package of the pair depends on this one. `docs/design/vm.md` has the protocol.
@NullMarked
package dev.lockstep.colo.vm;

import org.jspecify.annotations.NullMarked;
