/// Seeded histories of a real hub and the real agents of two machines. [HubHistory] describes them.
@NullMarked
package dev.lockstep.repagent.history;

import org.jspecify.annotations.NullMarked;
