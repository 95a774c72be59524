/// Makes the disks of a pair usable on every host, whichever node is the primary.
///
/// A [Volume] is what the clients of one host use. It sends each request to a [Route]: the [PrimaryVolume]
/// of its own node, or the primary of another host, which a [Forwarder] finds. When the route ends, requests
/// wait for the next one and are sent again. [AttachedVolume] is a volume on a host without a disk.
///
/// Three rules keep each block a linearizable register:
///
/// - A host has at most one write to a range outstanding, so a resent write cannot overtake a newer one.
/// - The primary drains and fences the previous write channel before it opens the next, whether that is
///   for another host or for the same host after a lost connection.
/// - A read waits for overlapping writes that are not yet acknowledged.
///
/// If the membership record lists writers, the primary opens a write channel only for those hosts. The record moves
/// with the primary role, so a fenced host cannot write by reconnecting or after a failover.
@NullMarked
package dev.lockstep.colo.volume;

import org.jspecify.annotations.NullMarked;
