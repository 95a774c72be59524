/// The agent, which replicates the disks of one machine asynchronously to a hub.
///
///     guest
///       |
///     ProtectedDisk -- after the disk write --> SendQueue --> HubSession -- TCP --> hub
///       |                                         |              |
///     disk <----------- reads for the hub --------|--------------+
///                                                 |
///           queue full or no hub: marked stale in Volume, read later in ResyncRounds
///
/// An [dev.lockstep.repagent.agent.Agent] puts the writes to all its disks in one order, so each recovery point is
/// crash-consistent across them. The guest waits only for its local disk and, on the first write to a 4 MiB region,
/// for the [dev.lockstep.block.intent.WriteIntentBitmap], which limits the comparison after a crash.
///
/// A range is **stale** if the replica may lack its data. The hub reads stale ranges in rounds. Holes are sent as
/// zero writes and never read. If two rounds do not halve the amount, the next one reads from a copy-before-write
/// snapshot, which gives up its space before the guest lacks any.
///
/// **Lock order:** a volume's maintenance lock, then ranges of the disks ([dev.lockstep.block.RangeLock], in the
/// order of the volumes), then the queue's lock, which is never held across I/O.
@NullMarked
package dev.lockstep.repagent.agent;

import org.jspecify.annotations.NullMarked;
