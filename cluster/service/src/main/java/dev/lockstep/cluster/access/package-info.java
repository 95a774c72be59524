/// The credentials of a cluster: its key, the join tokens and etcd's certificates that are derived from the key, the
/// files that hold them, and the states of a key rotation. `docs/design/cluster-keys.md` describes the rotation.
@NullMarked
package dev.lockstep.cluster.access;

import org.jspecify.annotations.NullMarked;
