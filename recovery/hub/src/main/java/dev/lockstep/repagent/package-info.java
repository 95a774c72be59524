/// The wire protocol between an agent, which replicates a machine's disks asynchronously, and the hub that stores
/// them: constants, messages and framing. `docs/repagent-protocol.md` specifies it. This package does not depend on
/// the agent or the hub.
@NullMarked
package dev.lockstep.repagent;

import org.jspecify.annotations.NullMarked;
