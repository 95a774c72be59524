/// The rotation of the cluster's key while the hosts serve, and the exchange of join tokens for the key.
@NullMarked
package dev.lockstep.cluster.keys;

import org.jspecify.annotations.NullMarked;
