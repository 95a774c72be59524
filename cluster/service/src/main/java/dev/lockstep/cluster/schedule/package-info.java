/// Runs recurring work, such as snapshots and backups, on the volumes and guests of a cluster.
///
/// The catalog holds each [Schedule], and a [RunRecord] for each volume or guest that it covers. There is no
/// coordinator: a host claims a due run in a guarded transaction, and the claim ends with its lease.
@NullMarked
package dev.lockstep.cluster.schedule;

import org.jspecify.annotations.NullMarked;
