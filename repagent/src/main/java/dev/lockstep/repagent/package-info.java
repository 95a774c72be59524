/// The wire between an agent, which reports the writes to a machine's disks, and the hub that keeps
/// them: constants, messages and framing. `docs/repagent-protocol.md` specifies it; nothing here
/// knows what either side does with a message.
@NullMarked
package dev.lockstep.repagent;

import org.jspecify.annotations.NullMarked;
