/// The agent: reports what is written to the disks of a machine to a hub, which keeps them.
///
///     guest
///       |
///     ProtectedDisk ---- disk first, then ----> Outgoing ----> Session ---- TCP ----> hub
///       |                                          |              |
///     disk <--------------- reads for the hub ---- | -------------+
///                                                  |
///                     no room, no hub: marks in Volume, read later in Rounds
///
/// A [dev.lockstep.repagent.agent.Agent] has the disks of one machine, whose changes have one
/// order. The guest waits for its disk alone, and once for each region of 4 MiB for the
/// [dev.lockstep.block.bitmap.RegionLog], which says after a crash what has to be compared.
///
/// **Locks.** A range of a disk first ([dev.lockstep.block.RangeLock], in the order of the
/// volumes), then the queue's, which is never held across I/O.
@NullMarked
package dev.lockstep.repagent.agent;

import org.jspecify.annotations.NullMarked;
