/// The claims of hosts on volumes that they mount: the commands, the fence, and the disk that a holder uses.
/// `docs/design/mounts.md` has the reasoning.
@NullMarked
package dev.lockstep.cluster.claim;

import org.jspecify.annotations.NullMarked;
