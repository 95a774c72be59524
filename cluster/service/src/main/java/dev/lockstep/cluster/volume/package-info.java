/// What a volume is apart from its users: its commands, its fence, and the rule that protects its copies.
///
/// - [VolumeCommands], [VolumeCreation] and [VolumeDeletion] change the catalog. The workers of `volume.replica`
///   follow it.
/// - [VolumeFence] limits the hosts that may write. Guests and mounts use it, and a [VolumeClaim] keeps them
///   apart.
/// - [DeletionRule] decides whether a copy may be given up.
///
/// Snapshots, guests, mounts and schedules lie above. They take part as a [VolumeDependent] or as a
/// [DeletionRule.Objector].
@NullMarked
package dev.lockstep.cluster.volume;

import org.jspecify.annotations.NullMarked;
