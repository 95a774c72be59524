/// The devices of a secondary: the replication target, the checkpoint buffers and the failover.
///
///     primary's session                     the guest
///          |                                    |
///          | target edge                        | guest edge
///          |                               active buffer    what the guest wrote
///          |                                    |
///     copy-before-write - before-images -> hidden buffer    what the primary overwrote
///          |                                    |
///          +----------- secondary disk ---------+
///
/// `SecondaryStack` holds the target, and switches it at a checkpoint and when a session begins or ends. A node
/// that has buffers keeps them in [CheckpointBuffers]. Neither depends on the peer or on commands.
/// [Layers] are the two buffers of one
/// checkpoint. A [BufferSource] creates them, and [DurableBuffers] survive a restart. After a failover to the
/// checkpoint, the guest uses the [CommitDevice] while a [Committer] writes the buffers to the disk.
///
/// The guest sees the checkpoint plus its own writes, regardless of what the primary writes. If a before-image
/// cannot be saved, the primary's write fails.
@NullMarked
package dev.lockstep.colo.secondary;

import org.jspecify.annotations.NullMarked;
